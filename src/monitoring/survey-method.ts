/** The mesh method of `survey/`, declared here so that an idle node does not load that folder. */
import * as z from 'zod'
import { absentOr, meshMethod, unboundedList } from '../base/mesh-method.ts'

/** A node with more images lists the largest ones. */
export const IMAGES_MAX = 200
/** Further transfers are left out. */
export const TRANSFERS_MAX = 64
/** Maximum number of an image's tags, and of a transfer's sources. The rest are left out. */
export const NAMES_MAX = 8

const count = (): z.ZodInt => z.int().nonnegative()
const nodeId = (): z.ZodString => z.string().max(64)
const name = (): z.ZodString => z.string().max(1024)

export const LINKS_SURVEY = meshMethod({
  name: 'node.survey',
  callers: 'managers',
  request: () => z.object({ topic: z.literal('links') }),
  response: () =>
    unboundedList(
      z.object({
        nodeId: nodeId(),
        isUp: z.boolean(),
        via: absentOr(nodeId()),
        delayMs: absentOr(z.number().nonnegative().max(Number.MAX_SAFE_INTEGER)),
        packets: absentOr(z.object({ sent: count(), retransmitted: count(), periodMs: count() })),
      }),
    ),
})

/** `knownImages` is the fingerprint of the list of images that the caller already has. */
export const STORAGE_SURVEY = meshMethod({
  name: 'node.survey',
  callers: 'managers',
  request: () => z.object({ topic: z.literal('storage'), knownImages: z.string().max(64) }),
  response: () =>
    z.object({
      disk: z.object({ usedBytes: z.number().nonnegative(), sizeBytes: z.number().nonnegative() }),
      images: absentOr(
        z
          .array(
            z.object({ digest: name(), tags: z.array(name()).max(NAMES_MAX), sizeBytes: count() }),
          )
          .max(IMAGES_MAX),
      ),
      imageCount: count(),
      transfers: z
        .array(
          z.object({
            reference: name(),
            doneBytes: count(),
            totalBytes: count(),
            nodeIds: z.array(nodeId()).max(NAMES_MAX),
            registry: absentOr(name()),
          }),
        )
        .max(TRANSFERS_MAX),
    }),
})

/** The two topics share a name on the wire, so one handler serves both. */
export const SURVEY_METHOD = meshMethod({
  name: 'node.survey',
  callers: 'managers',
  request: () => z.union([LINKS_SURVEY.request(), STORAGE_SURVEY.request()]),
  response: () => z.union([LINKS_SURVEY.response(), STORAGE_SURVEY.response()]),
})
