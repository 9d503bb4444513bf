/**
 * The deployments of stacks. A client submits one and watches it, and the leader carries it out
 * (`features/deployments/`).
 */
import { identifierFrom } from '../../base/identifiers.ts'
import { requiredFormat } from '../features.ts'
import type { Labels } from '../specs/spec.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { byteArray, fields, identifier, listOf, natural } from '../transactions/shape.ts'
import { maybe, oneOf, record, text } from '../transactions/shape.ts'
import type { SealedContent } from './secrets.ts'

/** `applied` means that every change was made, but nothing waited for the services. */
const STATES = [
  'queued',
  'running',
  'succeeded',
  'applied',
  'failed',
  'cancelled',
  'superseded',
] as const

export type DeploymentState = (typeof STATES)[number]

/** A volume that a task on a node needs the client to fill. */
export interface UploadRequest {
  readonly Node: string
  readonly Volume: string
}

export interface DeploymentWait {
  /** `canaries` are offline or missing. `migration` is a job that was already running. */
  readonly For: 'dependency' | 'migration' | 'promotion' | 'canaries' | 'upload' | 'services'
  readonly Service?: string
  readonly Uploads?: readonly UploadRequest[]
  /** Set if a newer deployment takes over, instead of waiting for this one. */
  readonly Yields?: true
}

/** A service that has made a deployment fail. Its logs are not stored, so clients fetch them. */
export interface Culprit {
  readonly ServiceID: string
  /** Absent if no task explains the failure, and empty if the task is not known. */
  readonly TaskID?: string
}

export interface DeploymentResult {
  /** After an `outage`, such as a full disk, the same stack may well be deployed. */
  readonly Kind:
    | 'ready'
    | 'failed'
    | 'timed-out'
    | 'undelivered'
    | 'unpromoted'
    | 'interrupted'
    | 'outage'
  /** What went wrong. A stack that is ready can have problems, too. */
  readonly Reasons: readonly string[]
  readonly Culprits: readonly Culprit[]
  readonly Advice: readonly string[]
}

export type OutputLine = { readonly status: string } | { readonly warning: string }

export interface DeploymentProgress {
  /** The end of the output. */
  readonly Lines: readonly OutputLine[]
  /** The number of earlier lines that have been dropped. */
  readonly FirstLine: number
  readonly Wait?: DeploymentWait | undefined
  /** The names of the services that have yet to be deployed. Empty until the changes begin. */
  readonly Remaining: readonly string[]
  /** Present once every change has been made. */
  readonly ServiceIDs?: readonly string[] | undefined
  /** The numbers of the deployments that a rollback undoes. */
  readonly Undoes?: readonly number[]
  readonly Result?: DeploymentResult | undefined
}

export interface DeployedService {
  readonly id: string
  /** Identifies the version that was deployed, without revealing its environment. */
  readonly mark: string
  readonly wasChanged: boolean
}

export interface Deployment extends StoredObject {
  readonly stack: string
  /** Counts the stack's deployments from 1. */
  readonly number: number
  readonly user: string
  readonly command: string
  /** The deploy key that submitted it, whose limits apply to each step. */
  readonly keyId?: string
  /** The number of parts that hold the request. */
  readonly partCount: number
  readonly isRollback: boolean
  readonly state: DeploymentState
  /** Asks the leader to stop. `isInterrupt` stands for Ctrl-C, which Swarm's rules treat gently. */
  readonly cancel?: { readonly user: string; readonly isInterrupt: boolean }
  readonly progress: DeploymentProgress
  /** The services that have been deployed, by name. A new leader continues after them. */
  readonly deployed: Readonly<Record<string, DeployedService>>
  /** The state of the stack when it started. `broken` means that an earlier failure had lasted. */
  readonly base?: 'empty' | 'working' | 'broken'
  /** The `skein.*` labels that deployments have set on each service. Absent until it starts. */
  readonly ownedLabels?: Readonly<Record<string, Labels>>
}

/** A part of a deployment's request, or its rollback point, which has the deployment's ID. */
export interface DeploymentData extends StoredObject, SealedContent {
  readonly deploymentId: string
  /** The secrets and configs that it refers to, which a rotation must not remove. */
  readonly fileIds: readonly string[]
  /** The images of a rollback point, which managers must keep. */
  readonly images?: readonly string[]
}

export const deployments: TableDefinition<Deployment, 'stack' | 'number'> = {
  since: requiredFormat('deployments'),
  indexes: { stack: ({ stack }) => stack, number: ({ stack, number }) => `${stack} ${number}` },
  unique: {
    index: 'number',
    conflictMessage: ({ stack, number }) => `deployment ${number} of ${stack} already exists`,
  },
  shape: fields({
    id: identifier,
    stack: text,
    number: natural,
    user: text,
    command: text,
    partCount: natural,
    state: oneOf(STATES),
    progress: fields({ Lines: listOf(record), FirstLine: natural, Remaining: listOf(text) }),
    deployed: record,
  }),
}

export const deploymentData: TableDefinition<DeploymentData, never> = {
  since: requiredFormat('deployments'),
  indexes: {},
  shape: fields({
    id: identifier,
    keyId: identifier,
    box: byteArray,
    deploymentId: identifier,
    fileIds: listOf(identifier),
    images: maybe(listOf(text)),
  }),
}

export const DEPLOYMENT_TABLES: ReadonlySet<string> = new Set(['deployments', 'deploymentData'])

export function partId(deploymentId: string, index: number): string {
  return identifierFrom('deployment part', `${deploymentId} ${index}`)
}

export function isActive(state: DeploymentState): boolean {
  return state === 'queued' || state === 'running'
}

export function isSuccess(state: DeploymentState): boolean {
  return state === 'succeeded' || state === 'applied'
}
