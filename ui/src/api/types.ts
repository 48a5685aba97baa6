// Short names for the types that are generated from openapi.json.
import type { components, paths } from "./schema";

type Schemas = components["schemas"];
type Answer<Path extends keyof paths> = paths[Path] extends {
  get: { responses: { 200: { content: { "application/json": infer Body } } } };
}
  ? Body
  : never;

export type Accessory = Schemas["AccessoryView"];
export type Addresses = Schemas["AddressesView"];
export type Attempt = Schemas["AttemptView"];
export type Build = Schemas["BuildView"];
export type Deployment = Schemas["DeploymentView"];
export type Difference = Schemas["DifferenceView"];
export type Environment = Schemas["EnvironmentView"];
export type FailedTarget = Schemas["TargetFailureView"];
export type Flag = Schemas["FlagView"];
export type Grant = Schemas["GrantView"];
export type History = Schemas["HistoryView"];
export type HistoryMark = Schemas["MarkView"];
export type HistoryPoint = Schemas["HistoryPointView"];
export type Impact = Schemas["ImpactView"];
export type LogChunk = Schemas["LogLine"];
export type Plan = Schemas["PlanView"];
export type Protection = Schemas["ProtectionView"];
export type Rehearsal = Schemas["RehearsalView"];
export type Remedy = Schemas["Remedy"];
export type RemedyButton = Schemas["RemedyButton"];
export type RestoreRequest = Schemas["CreateRestore"];
export type Rollout = Schemas["RolloutView"];
export type ServerEvent = Schemas["EventView"];
export type ServiceHealth = Schemas["ServiceHealthView"];
export type ServiceLogEntry = Schemas["ServiceLogEntry"];
export type Snapshot = Schemas["SnapshotView"];
export type Source = Schemas["SourceView"];
export type Step = Schemas["StepView"];
export type TargetSet = Schemas["TargetSet"];
export type Task = Schemas["TaskView"];
export type TaskDecision = Schemas["ResolveTask"]["decision"];
export type Transfer = Schemas["DataTransferView"];
export type TransferStart = Schemas["TransferStartView"];
export type Volume = Schemas["VolumeView"];
export type Wave = Schemas["WaveView"];
export type Whoami = Schemas["WhoamiView"];
export type Why = Schemas["WhyView"];

export type Overview = Answer<"/v1/overview">;
export type Condition = Overview["conditions"][number];
export type Commit = Answer<"/v1/pipelines/{name}/commits">["commits"][number];
export type EventPage = Answer<"/v1/events">;
export type FleetLayout = Answer<"/v1/fleet/layout">;
export type Round = Answer<"/v1/rollouts/{id}/analysis">["rounds"][number];
