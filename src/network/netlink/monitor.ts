/**
 * Delivers the events of multicast groups in order. If events arrive faster than they are read, the
 * kernel drops some and reports the loss. `onLost` is then called, and the caller must rebuild its
 * state from a dump.
 */
import { readMessages, type NetlinkMessage } from './message.ts'
import type { Native, NativeSocket } from '../../host/addon.ts'
import { NetlinkError, errnoName, fromNative } from './netlink-error.ts'
import { PROTOCOLS, RECEIVE_BYTES, type SocketOptions } from './socket.ts'

/** Event handlers. An exception in a handler is uncaught and ends the process. */
interface MonitorHandlers {
  readonly onMessage: (message: NetlinkMessage) => void
  /** Called when events were lost (ENOBUFS) or another error ended the subscription. */
  readonly onLost: (error: NetlinkError) => void
}

/** A subscription. It does not keep the process alive. Call `close` or use `using`. */
export class NetlinkMonitor implements Disposable {
  readonly #native: Native
  readonly #socket: NativeSocket
  #isClosed = false

  private constructor(native: Native, socket: NativeSocket) {
    this.#native = native
    this.#socket = socket
  }

  /**
   * Subscribes to groups (from `RTNLGRP` or a generic family) in a namespace. All events that occur
   * after the promise resolves are delivered. @throws NetlinkError
   */
  static async open(
    native: Native,
    options: SocketOptions & { readonly groups: readonly number[] },
    handlers: MonitorHandlers,
  ): Promise<NetlinkMonitor> {
    const operation = `subscribe to ${options.protocol} netlink`
    let monitor: NetlinkMonitor | undefined
    try {
      const protocol = PROTOCOLS[options.protocol]
      const socket = await native.open(protocol, options.netns ?? null, RECEIVE_BYTES, 0)
      monitor = new NetlinkMonitor(native, socket)
      monitor.#subscribe(options.groups, handlers)
      return monitor
    } catch (error) {
      monitor?.close()
      throw fromNative(error, operation)
    }
  }

  /** Stops delivering events immediately. Safe to call more than once. */
  close(): void {
    this.#isClosed = true
    this.#native.close(this.#socket)
  }

  [Symbol.dispose](): void {
    this.close()
  }

  #subscribe(groups: readonly number[], handlers: MonitorHandlers): void {
    const onEvents = (bytes: Uint8Array, errno: number): void => {
      if (errno === 0) this.#deliver(bytes, handlers)
      else if (!this.#isClosed) handlers.onLost(new NetlinkError(errnoName(errno), 'read events'))
    }
    for (const [index, group] of groups.entries()) {
      this.#native.subscribe(this.#socket, group, index === 0 ? onEvents : null)
    }
  }

  #deliver(bytes: Uint8Array, handlers: MonitorHandlers): void {
    for (const message of readMessages(bytes)) {
      if (this.#isClosed) return
      handlers.onMessage(message)
    }
  }
}
