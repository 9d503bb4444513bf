/** What a node can report about its links and its storage. Implemented by `monitoring/survey/`. */

/** The data packets that one end of a connection has sent in a period that ends now. */
export interface PacketCounts {
  readonly sent: number
  /** Without the retransmissions that turned out to be unnecessary. */
  readonly retransmitted: number
  readonly periodMs: number
}

/** One end's view of a link that is up, or that it needs and cannot open. */
export interface LinkReading {
  readonly nodeId: string
  readonly isUp: boolean
  /** The node that relays the link. */
  readonly via?: string | undefined
  /** Round-trip time. */
  readonly delayMs?: number | undefined
  /** Only for direct links, and only with the addon. */
  readonly packets?: PacketCounts | undefined
}

export interface StoredImage {
  readonly digest: string
  readonly tags: readonly string[]
  readonly sizeBytes: number
}

interface ImageTransfer {
  readonly reference: string
  readonly doneBytes: number
  /** Zero until the manifest has arrived. */
  readonly totalBytes: number
  /** The nodes that are sending the image. */
  readonly nodeIds: readonly string[]
  readonly registry?: string | undefined
}

export interface StorageReading {
  /** The file system that holds the data directory. */
  readonly disk: { readonly usedBytes: number; readonly sizeBytes: number }
  /** The largest images, if the node has too many to list. */
  readonly images: readonly StoredImage[]
  readonly imageCount: number
  readonly transfers: readonly ImageTransfer[]
}

/** A reading that may have been taken for an earlier request. */
export interface Aged<T> {
  readonly reading: T
  readonly ageMs: number
}

/**
 * Reads this node or, on a manager, any node to which a link is up. Both methods throw a SwarmError
 * if the node does not respond, sends an invalid response or runs an older release.
 */
export interface NodeSurvey {
  links(nodeId: string): Promise<Aged<readonly LinkReading[]>>
  storage(nodeId: string): Promise<Aged<StorageReading>>
}
