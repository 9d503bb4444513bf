/**
 * Takes connections from addresses that are valid on one link only (`fe80::1%eth0`). Node names
 * their interface, which libp2p does not understand: it would hang up, and the caller would be told
 * that the encryption failed.
 */
import type { Socket, Server } from 'node:net'
import type { Transport } from '@libp2p/interface'

/** The same transport, whose listeners see such addresses without their interface. */
export function withLinkLocal<C>(
  create: (components: C) => Transport,
): (components: C) => Transport {
  return (components) => {
    const transport = create(components)
    const createListener = transport.createListener.bind(transport)
    transport.createListener = (options) => {
      const listener = createListener(options)
      const { server } = listener as typeof listener & { readonly server: Server }
      server.prependListener('connection', dropInterface)
      return listener
    }
    return transport
  }
}

function dropInterface(socket: Socket): void {
  const [address, name] = socket.remoteAddress?.split('%') ?? []
  if (name !== undefined) Object.defineProperty(socket, 'remoteAddress', { value: address })
}
