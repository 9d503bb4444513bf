/**
 * The messages of a copy. A manager opens a session on each of the two nodes, and starts its steps
 * one at a time. The destination asks the source for packs of chunks, and downloads them through
 * the chunk exchange. The fields about versions are optional, because release 0.3.0 lacks them.
 */
import * as z from 'zod'
import { isDigest, type Digest } from '../../image/oci/digest.ts'
import { bodyDecoder } from '../../image/peers/peer-body.ts'
import { VOLUME_NAME } from '../../store/specs/local-volume.ts'
import { ANCESTORS_MAX, volumeVersion } from '../../store/specs/volume-version.ts'
import type { VolumeVersion } from '../../store/specs/volume-version.ts'

export const VOLUMES_MAX = 64
/** The source holds one pack in memory. These limits also bound the time to assemble it. */
export const PACK_BYTES_MAX = 16 << 20
export const PACK_CHUNKS_MAX = 2_048

const id = z.string().max(64)
const count = z.int().min(0)
const volume = z.string().regex(VOLUME_NAME)
const volumes = z.array(volume).max(VOLUMES_MAX)
const digest = z.custom<Digest>(isDigest)
const manifests = z.array(digest).max(VOLUMES_MAX)
const version = z
  .custom<VolumeVersion>((value) => volumeVersion(value) === undefined)
  .refine(({ ancestors }) => ancestors.length <= ANCESTORS_MAX)
const snapshot = z.object({ version, takenMs: count })
/** These lists have an entry for each volume, which is null if the volume has no identity. */
const versions = z.array(version.nullable()).max(VOLUMES_MAX)
const snapshots = z.array(snapshot.nullable()).max(VOLUMES_MAX).optional()
/** Whether the swarm has volume identities. A node's own replica may not know that yet. */
const identifies = z.boolean().optional()

const sendStep = z.object({
  type: z.literal('send'),
  volumes,
  toNodeId: id,
  containers: z.enum(['pause', 'stopped']),
  /** The manager's position in the log. A source waits for it, to know its stopped tasks. */
  index: count,
  identifies,
})

const receiveStep = z.object({
  type: z.literal('receive'),
  volumes,
  fromNodeId: id,
  existing: z.enum(['refuse', 'keep', 'replace']),
  identifies,
  versions: versions.optional(),
})

const step = z.discriminatedUnion('type', [
  sendStep,
  z.object({ type: z.literal('scan'), isFinal: z.boolean(), takenMs: count.optional() }),
  /** Checks that stopped volumes are still unused, and optionally marks them as copies. */
  z.object({ type: z.literal('confirm'), marks: z.boolean() }),
  receiveStep,
  z.object({ type: z.literal('index') }),
  z.object({ type: z.literal('fetch'), manifests, isFinal: z.boolean() }),
  z.object({ type: z.literal('build') }),
  z.object({ type: z.literal('install'), snapshots }),
])

const progress = z.object({ doneBytes: count, totalBytes: count })

const schemas = {
  request: z.discriminatedUnion('type', [
    z.object({ type: z.literal('start'), id, step }),
    /** Waits briefly for the current step, and keeps the session alive. */
    z.object({ type: z.literal('poll'), id }),
    z.object({ type: z.literal('close'), id }),
    z.object({
      type: z.literal('inspect'),
      volumes,
      sourceNodeIds: z.array(id).readonly().optional(),
    }),
  ]),
  status: z.object({ isDone: z.boolean(), progress, result: z.unknown() }),
  sendResult: z.object({ versions }).nullable(),
  scanResult: z.object({
    manifests,
    snapshots,
    sizeBytes: count,
    pausedMs: count,
    skippedFiles: count,
  }),
  fetchResult: z.object({ chunkBytes: count, sentBytes: count }),
  installResult: z.object({ keptAs: volumes }),
  inspectResult: z.array(z.enum(['copy', 'other', 'missing'])).max(VOLUMES_MAX),
  /** Chunks are named by their position in the manifest, so nothing else can be requested. */
  packRequest: z.object({
    id,
    volume,
    parts: z
      .array(z.object({ entry: count, segment: count, chunks: z.array(count) }))
      .max(PACK_CHUNKS_MAX),
  }),
  /** Null if all of the chunks have changed since the scan. */
  packResponse: digest.nullable(),
}

export type Message<Name extends keyof typeof schemas> = z.infer<(typeof schemas)[Name]>
export type Step = z.infer<typeof step>
export type SendStep = z.infer<typeof sendStep>
export type ReceiveStep = z.infer<typeof receiveStep>
export type Snapshot = z.infer<typeof snapshot>
export type PackPart = Message<'packRequest'>['parts'][number]

/** Passed to a step while it runs. */
export interface StepContext {
  readonly signal: AbortSignal
  /** The step updates this. A total of 0 means that it is not known. */
  readonly progress: z.infer<typeof progress>
}

/** @throws INVALID_ARGUMENT */
export const decodeMessage = bodyDecoder(schemas)
