/**
 * Accepts connections from link-local addresses (`fe80::1%eth0`). Node includes the interface in
 * the remote address, which libp2p cannot parse. libp2p would close the connection, and the
 * dialling peer would see an encryption failure.
 */
import type { Socket, Server } from 'node:net'
import type { Transport } from '@libp2p/interface'

/** Wraps a transport so that its listeners see link-local addresses without the interface. */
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
