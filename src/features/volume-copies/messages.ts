/** The results of a copy's steps, and the types of its messages. */
import * as z from 'zod'
import {
  VOLUMES_MAX,
  count,
  heldManifests,
  manifests,
  pairVolumes,
  snapshots,
  versions,
  volumes,
  type COPY_METHOD,
  type PACK_METHOD,
  type PAIR_METHOD,
} from './methods.ts'
import { parseBody } from '../../base/mesh-method.ts'

const progress = z.object({ doneBytes: count(), totalBytes: count() })

const schemas = {
  status: z.object({ isDone: z.boolean(), progress, result: z.unknown() }),
  sendResult: z.object({ versions: versions(), keepsLastPack: z.boolean().optional() }).nullable(),
  receiveResult: z.object({ held: heldManifests() }).nullable(),
  scanResult: z.object({
    manifests: manifests(),
    snapshots: snapshots(),
    sizeBytes: count(),
    pausedMs: count(),
    skippedFiles: count(),
  }),
  fetchResult: z.object({ chunkBytes: count(), sentBytes: count() }),
  installResult: z.object({ keptAs: volumes() }),
  standbyState: z.object({
    state: z.enum(['unneeded', 'missing', 'stale', 'current']),
    /** The volumes that the standby's task mounts. */
    wanted: volumes(),
    /** The snapshots that it has received in this turn, and the names of the untouched ones. */
    held: pairVolumes(),
    unchanged: volumes(),
    /** Release 0.4.0 ignores `stretchedMs`, and does not set this. */
    allowsStretching: z.boolean().optional(),
    keptAs: volumes(),
  }),
  snapshots: pairVolumes(),
  inspectResult: z.array(z.enum(['copy', 'other', 'missing'])).max(VOLUMES_MAX),
}

export type Message<Name extends keyof typeof schemas> = z.infer<(typeof schemas)[Name]>
export type SessionRequest = z.output<ReturnType<typeof COPY_METHOD.request>>
export type PackRequest = z.output<ReturnType<typeof PACK_METHOD.request>>
export type PairRequest = z.output<ReturnType<typeof PAIR_METHOD.request>>
export type Step = Extract<SessionRequest, { type: 'start' }>['step']
export type SendStep = Extract<Step, { type: 'send' }>
export type ReceiveStep = Extract<Step, { type: 'receive' }>
export type PackPart = PackRequest['parts'][number]

/** Passed to a step while it runs. */
export interface StepContext {
  readonly signal: AbortSignal
  /** The step updates this. A total of 0 means that it is not known. */
  readonly progress: z.infer<typeof progress>
}

/** @throws INVALID_ARGUMENT */
export function decodeMessage<Name extends keyof typeof schemas>(
  name: Name,
  body: unknown,
): Message<Name> {
  return parseBody<unknown>(() => schemas[name], body, `peer: ${name}`) as Message<Name>
}
