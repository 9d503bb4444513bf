/**
 * The table of image copies: which nodes are to have which images although none of their tasks may
 * run them, and what became of that. The leader decides it for the images of services
 * (`control/image-copies/copy-plan.ts`), users by `image prefetch`. A node only says whether it has
 * what it is to have (`observeCopy`), so that a worker gets no image by its own wish.
 */
import { identifierFrom } from '../../base/identifiers.ts'
import { fields, identifier, maybe, oneOf, text } from '../transactions/shape.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { requiredFormat } from '../features.ts'

export const COPY_STATES = ['wanted', 'present', 'full'] as const

/** `full`: the node has no room for it. */
export type CopyState = (typeof COPY_STATES)[number]

/** An image that a node is to have. */
export interface ImageCopy extends StoredObject {
  readonly nodeId: string
  /** Reference, normally with a digest: `web:1@sha256:…`. */
  readonly image: string
  readonly state: CopyState
  /** Why the node does not have it, for people; empty: it has, or has not tried yet. */
  readonly message: string
  /** Until when it stays though no service needs it, RFC 3339; absent: it goes with the need. */
  readonly keptUntil?: string
}

export const imageCopies: TableDefinition<ImageCopy, 'nodeId' | 'image'> = {
  since: requiredFormat('imageCopies'),
  indexes: { nodeId: (one) => one.nodeId, image: (one) => imageKey(one.image) },
  shape: fields({
    id: identifier,
    nodeId: identifier,
    image: text,
    state: oneOf(COPY_STATES),
    message: text,
    keptUntil: maybe(text),
  }),
}

/** The id of the copy that the node `nodeId` is to have. */
export function imageCopyId(nodeId: string, image: string): string {
  return identifierFrom('image copy', `${nodeId} ${imageKey(image)}`)
}

/** What two references to one image share: its digest. One without a digest stands for itself. */
export function imageKey(reference: string): string {
  return reference.slice(reference.indexOf('@') + 1)
}
