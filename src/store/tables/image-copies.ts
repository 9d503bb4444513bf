/**
 * The table of image copies. It records which nodes should hold an image even if none of their
 * tasks uses it, and the state of each copy. The leader plans copies of service images
 * (`control/image-copies/copy-plan.ts`), and users request copies with `image prefetch`. A node
 * only reports on the copies assigned to it (`observeCopy`), so a worker cannot obtain an image by
 * asking for it.
 */
import { identifierFrom } from '../../base/identifiers.ts'
import { fields, identifier, maybe, oneOf, text } from '../transactions/shape.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { requiredFormat } from '../features.ts'

export const COPY_STATES = ['wanted', 'present', 'full'] as const

/** `full` means that the node has no disk space for the image. */
export type CopyState = (typeof COPY_STATES)[number]

/** An image that a node should hold. */
export interface ImageCopy extends StoredObject {
  readonly nodeId: string
  /** Reference, normally with a digest: `web:1@sha256:…`. */
  readonly image: string
  readonly state: CopyState
  /**
   * A user-facing reason why the node lacks the image. Empty if the node has the image or has not
   * tried to fetch it yet.
   */
  readonly message: string
  /**
   * The copy is kept until this time (RFC 3339). If no time is set, the copy is only kept while a
   * service needs it.
   */
  readonly keptUntil?: string
}

export const imageCopies: TableDefinition<ImageCopy, 'nodeId' | 'image'> = {
  since: requiredFormat('imageCopies'),
  indexes: { nodeId: (copy) => copy.nodeId, image: (copy) => imageKey(copy.image) },
  shape: fields({
    id: identifier,
    nodeId: identifier,
    image: text,
    state: oneOf(COPY_STATES),
    message: text,
    keptUntil: maybe(text),
  }),
}

/** Returns the ID of a node's copy of `image`. */
export function imageCopyId(nodeId: string, image: string): string {
  return identifierFrom('image copy', `${nodeId} ${imageKey(image)}`)
}

/**
 * Returns the key that all references to one image share: the digest, or else the whole reference.
 */
export function imageKey(reference: string): string {
  return reference.slice(reference.indexOf('@') + 1)
}
