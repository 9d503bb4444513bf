/** The transport under a simulated connection: a simulated socket, or a real tunnel. */
import type { MultiaddrConnection } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import { pack, unpack } from 'msgpackr'
import { encodeFrame, FrameReader, SEND_BYTES_MAX } from '../../streams/frames.ts'

/** The messages that stand in for Noise and Yamux. */
export type Packet =
  | { readonly type: 'handshake'; readonly peerId: string }
  | { readonly type: 'open'; readonly stream: number; readonly protocol: string }
  | { readonly type: 'data'; readonly stream: number; readonly bytes: Uint8Array }
  | { readonly type: 'accept' | 'end' | 'reset'; readonly stream: number }

export interface WireReader {
  onPacket(packet: Packet): void
  /** Called at most once, whichever end closed the wire. */
  onClose(error: Error): void
}

/** One end of a reliable, ordered channel. Set `reader` before the next event runs. */
export interface Wire {
  readonly remoteAddr: Multiaddr
  reader: WireReader | undefined
  send(packet: Packet): void
  abort(error: Error): void
}

/** Sends packets as frames through a tunnel, so that relays carry real bytes. */
export function wireOverTunnel(tunnel: MultiaddrConnection): Wire {
  const frames = new FrameReader(4 * SEND_BYTES_MAX)
  const wire: Wire = {
    remoteAddr: tunnel.remoteAddr,
    reader: undefined,
    send: (packet) => {
      if (tunnel.status === 'open') tunnel.send(encodeFrame(pack(packet)))
    },
    abort: (error) => tunnel.abort(error),
  }
  tunnel.addEventListener('message', ({ data }) => {
    for (const frame of frames.push(data.subarray())) wire.reader?.onPacket(unpack(frame) as Packet)
  })
  tunnel.addEventListener('close', ({ error }) => {
    wire.reader?.onClose(error ?? new Error('the tunnel was closed'))
  })
  return wire
}
