// Declares what the bundler provides.
/// <reference types="svelte" />

/** The least role for each operation that viewers may not call, from `x-role` in openapi.json. */
declare const OPERATION_ROLES: Record<string, "developer" | "admin" | undefined>;
