// Declares what the bundler provides.
/// <reference types="svelte" />
