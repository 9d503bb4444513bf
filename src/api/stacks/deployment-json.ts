/** The bodies of the routes that submit and watch deployments. */
import type { Labels, NetworkSpec, ServiceSpec } from '../../store/specs/spec.ts'
import type { DeploymentProgress, DeploymentState } from '../../store/tables/deployments.ts'
import type { SecretOrConfigBody } from '../secrets/secret-json.ts'

/** An object in a stack file. */
interface DesiredObject {
  /** The name in the file. */
  readonly Key: string
  /** The name in the swarm. */
  readonly Name: string
  /** The start of a message about it, such as `compose.yaml:4: services.web: `. */
  readonly Location: string
}

export interface DesiredNetwork extends DesiredObject {
  /** Absent for an external network, which must exist. */
  readonly Spec?: NetworkSpec
}

export interface DesiredFile extends DesiredObject {
  readonly Kind: 'secrets' | 'configs'
  /** Absent for an external secret or config, which must exist. */
  readonly Spec?: SecretOrConfigBody
}

export interface DesiredService extends DesiredObject {
  /** The IDs of its secrets and configs are empty. They are looked up by name. */
  readonly Spec: ServiceSpec
  /** The spec before the file was edited. If it is present, only the edits are deployed. */
  readonly Base?: ServiceSpec
  /** Labels that apply unless an operator has set them. */
  readonly DefaultLabels: Labels
  /** Names other services by their `Key`. */
  readonly Dependencies: readonly {
    readonly name: string
    readonly condition: 'service_started' | 'service_healthy' | 'service_completed_successfully'
  }[]
  /** The query parameters of the request that creates or updates it. */
  readonly Query: Readonly<Record<string, string>>
  /** The value of the `X-Registry-Auth` header. */
  readonly RegistryAuth?: string
  /** Whether it keeps its current digest if the file still names the same image. */
  readonly KeepsImage: boolean
  /** The volumes that the client fills when a task asks for them. */
  readonly Uploads: readonly string[]
}

/** What a stack's files ask for. The steps are planned when the deployment's turn has come. */
export interface DesiredStack {
  /** Whether Compose rules apply, instead of Swarm's. */
  readonly Compose: boolean
  /** Whether to remove the stack's services that are neither listed nor spared. */
  readonly Prune: boolean
  /** The names of the services whose profile is off. */
  readonly Spared: readonly string[]
  /** Present if the file was edited: the names of the services that it had before. */
  readonly EditedFrom?: readonly string[]
  /** The API's rule for a secret or config with other content. Without one, it is refused. */
  readonly Rotate?: '1' | 'changed'
  /** Whether the `skein.*` labels that an operator has added stay. */
  readonly KeepsLabels: boolean
  readonly Networks: readonly DesiredNetwork[]
  readonly Files: readonly DesiredFile[]
  /** The services of a stage depend only on earlier stages. */
  readonly Stages: readonly (readonly DesiredService[])[]
}

export interface DeploymentSettings {
  /** Which `depends_on` entries to wait for. With `none`, the services are not awaited either. */
  readonly Waits: 'all' | 'gates' | 'none'
  /** How long a wait may go without progress. Zero means no limit. */
  readonly TimeoutMs: number
  /** Whether no client awaits the result, so that the next deployment need not wait for it. */
  readonly Detached?: boolean
  /** Makes a job that hangs fail the deployment, and blocked canaries wait for an operator. */
  readonly Unattended?: boolean
  /** The digest of the bundle whose record this deployment completes. */
  readonly Bundle?: string
}

export interface DeploymentRequestJson extends DeploymentSettings {
  /** Absent for a rollback. */
  readonly Stack?: DesiredStack
  /** The ID of the deployment that a rollback undoes. The default is the stack's last change. */
  readonly Undoes?: string
}

export type QueueHeadJson = Pick<DeploymentJson, 'Stack' | 'Number' | 'User'>

export interface DeploymentJson extends DeploymentProgress {
  readonly ID: string
  /** Grows with every change. */
  readonly Version: number
  readonly Stack: string
  readonly Number: number
  readonly User: string
  readonly Command: string
  readonly IsRollback: boolean
  readonly State: DeploymentState
  readonly CreatedAt: string
  readonly UpdatedAt: string
  readonly CancelledBy?: string | undefined
  /** While it is queued, the deployment that has to end first. */
  readonly Behind?: QueueHeadJson | undefined
}

export interface StackHistoryJson {
  /** False until the swarm has switched to format 5. The client then runs the steps itself. */
  readonly Recorded: boolean
  /** False if this manager has lost contact with the leader, so that the list may be outdated. */
  readonly IsCurrent: boolean
  /** Newest first, without their `Lines`. */
  readonly Deployments: readonly DeploymentJson[]
  /** The `skein.*` labels that deployments have set on each service. */
  readonly OwnedLabels: Readonly<Record<string, Labels>>
}
