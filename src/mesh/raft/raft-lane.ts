/** The interface through which Raft's transport uses the mesh. */
import type { Link } from '../links/link.ts'
import type { LossReason } from '../links/session.ts'

/** Receives Raft frames and notifications of lost peers. */
export interface RaftReceiver {
  onFrame(nodeId: string, body: Uint8Array): void
  onLost(nodeId: string, reason: LossReason): void
}

/** The mesh's dedicated stream for Raft. Only `RaftTransport` uses it. */
export interface RaftLane {
  setReceiver(receiver: RaftReceiver | undefined): void
  /** Returns false if the frame was dropped because there is no link or the queue is full. */
  send(nodeId: string, body: Uint8Array): boolean
  /** Like `send`, but replaces a queued frame with the same `key`. */
  sendLatest(nodeId: string, key: string, body: Uint8Array): boolean
  /** Returns the link's timing, for choosing timeouts, or undefined if there is none. */
  lineOf(nodeId: string): Link['line'] | undefined
  /** Returns the newest log format that the member can read, or undefined if there is no link. */
  formatOf(nodeId: string): number | undefined
  /** Whether frames to the member are worth compressing and it can decompress them. */
  shouldCompress(nodeId: string): boolean
}
