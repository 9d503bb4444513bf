/**
 * The messages of a copy. A manager opens a session on each of the two nodes, and starts its steps
 * one at a time. The destination asks the source for packs of chunks, and downloads them through
 * the chunk exchange. Most optional fields are those that release 0.3.0 lacks.
 */
import * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import {
  absentOr,
  meshMethod,
  meshStream,
  unboundedList,
  type ResponseOf,
} from '../../base/mesh-method.ts'
import { isDigest, type Digest } from '../../image/oci/digest.ts'
import { VOLUME_NAME } from '../../store/specs/local-volume.ts'
import {
  ANCESTORS_MAX,
  volumeVersion,
  type VolumeVersion,
} from '../../store/specs/volume-version.ts'

/** @limit volumes Volumes in one copy. */
export const VOLUMES_MAX = 64
/** The source holds two packs in memory. These limits also bound the time to assemble it. */
export const PACK_BYTES_MAX = 16 << 20
export const PACK_CHUNKS_MAX = 2_048
export const ERROR_LENGTH_MAX = 1_000

export type PairVolume = z.infer<ReturnType<typeof pairVolume>>
export type Snapshot = z.infer<ReturnType<typeof snapshot>>

export const id = (): z.ZodString => z.string().max(64)
export const count = (): z.ZodInt => z.int().min(0)
const volume = () => z.string().regex(VOLUME_NAME)
export const volumes = (): z.ZodType<string[]> => z.array(volume()).max(VOLUMES_MAX)
const digest = () => z.custom<Digest>(isDigest)
export const manifests = (): z.ZodType<Digest[]> => z.array(digest()).max(VOLUMES_MAX)
/** For each volume, the manifest that the destination's files are known to match, or null. */
export const heldManifests = (): z.ZodType<(Digest | null)[]> =>
  z.array(digest().nullable()).max(VOLUMES_MAX)
const version = () =>
  z
    .custom<VolumeVersion>((value) => volumeVersion(value) === undefined)
    .refine(({ ancestors }) => ancestors.length <= ANCESTORS_MAX)
const snapshot = () => z.object({ version: version(), takenMs: count() })
/** Each list has one entry per volume, which is null if the volume has no identity. */
export const versions = (): z.ZodType<(VolumeVersion | null)[]> =>
  z.array(version().nullable()).max(VOLUMES_MAX)
export const snapshots = (): z.ZodOptional<z.ZodType<(Snapshot | null)[]>> =>
  z.array(snapshot().nullable()).max(VOLUMES_MAX).optional()
/** Whether the swarm has volume identities. A node's own replica may not know that yet. */
const identifies = () => z.boolean().optional()

const pairVolume = () =>
  z.object({
    name: volume(),
    version: version(),
    /** Set if the version is that of a snapshot. */
    manifest: digest().optional(),
    hasFiles: z.boolean(),
  })
export const pairVolumes = (): z.ZodType<PairVolume[]> => z.array(pairVolume()).max(VOLUMES_MAX)

const sendStep = () =>
  z.object({
    type: z.literal('send'),
    volumes: volumes(),
    toNodeId: id(),
    containers: z.enum(['pause', 'stopped']),
    /** The manager's position in the log. A source waits for it, to know its stopped tasks. */
    index: count(),
    identifies: identifies(),
  })

const scanStep = () =>
  z.object({
    type: z.literal('scan'),
    isFinal: z.boolean(),
    takenMs: count().optional(),
    held: heldManifests().optional(),
  })

const receiveStep = () =>
  z.object({
    type: z.literal('receive'),
    volumes: volumes(),
    fromNodeId: id(),
    existing: z.enum(['refuse', 'keep', 'replace']),
    identifies: identifies(),
    versions: versions().optional(),
    /** Whether the source still offers a pack after the next one has been requested. */
    keepsLastPack: z.boolean().optional(),
  })

const step = () =>
  z.discriminatedUnion('type', [
    sendStep(),
    scanStep(),
    /** Checks that stopped volumes are still unused, and optionally marks them as copies. */
    z.object({ type: z.literal('confirm'), marks: z.boolean() }),
    receiveStep(),
    z.object({ type: z.literal('index') }),
    z.object({ type: z.literal('fetch'), manifests: manifests(), isFinal: z.boolean() }),
    z.object({ type: z.literal('build') }),
    z.object({ type: z.literal('install'), snapshots: snapshots() }),
  ])

export const COPY_METHOD = meshMethod({
  name: 'volume.copy',
  callers: 'managers',
  request: () =>
    z.discriminatedUnion('type', [
      z.object({ type: z.literal('start'), id: id(), step: step() }),
      /** Waits briefly for the current step, and keeps the session alive. */
      z.object({ type: z.literal('poll'), id: id() }),
      z.object({ type: z.literal('close'), id: id() }),
      z.object({
        type: z.literal('inspect'),
        volumes: volumes(),
        sourceNodeIds: z.array(id()).readonly().optional(),
      }),
    ]),
  /** It depends on the request and the step, so the manager decodes it with `messages.ts`. */
  response: () => z.unknown(),
})

/** A node answers only its partner in that pair, and only in the same turn (`pairs/`). */
export const PAIR_METHOD = meshMethod({
  name: 'volume.pair',
  callers: 'members',
  request: () =>
    z.object({
      pairId: id(),
      turn: count(),
      body: z.discriminatedUnion('type', [
        /** The standby lacks a current copy. All other messages come from the primary. */
        z.object({ type: z.literal('ask') }),
        /** Describes the task that has written the data. */
        z.object({ type: z.literal('offer'), image: z.string(), specVersion: count() }),
        z.object({ type: z.literal('session'), request: COPY_METHOD.request() }),
        /** The primary's volumes equalled these snapshots `ageMs` ago. */
        z.object({
          type: z.literal('confirm'),
          volumes: pairVolumes(),
          ageMs: count(),
          /** The time until the next copy, if it is longer than the service's interval. */
          stretchedMs: count().optional(),
        }),
        z.object({
          type: z.literal('failure'),
          error: z.string().max(ERROR_LENGTH_MAX),
          /** The request to take over, if retrying its final copy would not help. */
          refused: id().optional(),
        }),
      ]),
    }),
  /** It depends on the request, so the primary decodes it with `messages.ts`. */
  response: () => z.unknown(),
})

/** Asks a primary for a copy to its standby. The manager repeats it until the copy is made. */
export const REFRESH_METHOD = meshMethod({
  name: 'volume.refresh',
  callers: 'managers',
  /** `sinceMs` is from the first response: the time of that request on the primary's clock. */
  request: () => z.object({ pairId: id(), sinceMs: absentOr(z.number()) }),
  response: () =>
    z.object({
      sinceMs: z.number(),
      isCopied: z.boolean(),
      progress: absentOr(
        z.object({
          phase: z.enum(['snapshot', 'transfer', 'install']),
          doneBytes: count(),
          totalBytes: count(),
        }),
      ),
    }),
})

export type RefreshStatus = ResponseOf<typeof REFRESH_METHOD>

export function unknownPairError(): SwarmError {
  return new SwarmError('UNAVAILABLE', 'it has not heard of this standby yet')
}

/** The source answers only the destination that the manager has named. */
export const PACK_METHOD = meshMethod({
  name: 'volume.pack',
  callers: 'members',
  /** Chunks are named by their position in the manifest, so nothing else can be requested. */
  request: () =>
    z.object({
      id: id(),
      volume: volume(),
      parts: z
        .array(z.object({ entry: count(), segment: count(), chunks: unboundedList(count()) }))
        .max(PACK_CHUNKS_MAX),
    }),
  /** Null if all of the chunks have changed since the scan. */
  response: () => digest().nullable(),
})

/** Asks a node whether it could run a task, or which containers use its volumes. */
export const CHECK_STREAM = meshStream({
  name: 'node.check',
  callers: 'managers',
  header: () =>
    z.discriminatedUnion('type', [
      z.object({
        type: z.literal('task'),
        /** The manager's position in the log. The node reads the service from its own replica. */
        index: count(),
        serviceId: id(),
        specVersion: count(),
        slot: count(),
        /** The keys that the task would carry, sealed for the node. */
        keys: z.object({
          accountKey: z.string().exactOptional(),
          optionsKey: z.string().exactOptional(),
        }),
        /** Whether the store assigns the image to the node, so that peers will serve it. */
        mayFetch: z.boolean(),
      }),
      z.object({ type: z.literal('volumes'), names: z.array(z.string()).readonly() }),
    ]),
})
