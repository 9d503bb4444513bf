/** Hooks that run before and after libp2p's encrypter secures an inbound or outbound connection. */
import type { ConnectionEncrypter, MessageStream } from '@libp2p/interface'

/** An encrypter factory, in the form that libp2p takes. */
type EncrypterFactory<C, E> = (components: C) => ConnectionEncrypter<E>

interface HandshakeHooks {
  readonly before: (connection: MessageStream) => void
  /** `secured` is the stream that the multiplexer gets, and `connection` is the one beneath it. */
  readonly after: (secured: MessageStream, connection: MessageStream) => void
}

/** Wraps an encrypter so that these hooks run around each handshake. */
export function withHandshakeHooks<C, E>(
  factory: EncrypterFactory<C, E>,
  { before, after }: HandshakeHooks,
): EncrypterFactory<C, E> {
  return (components) => {
    const encrypter = factory(components)
    const secureInbound = encrypter.secureInbound.bind(encrypter)
    const secureOutbound = encrypter.secureOutbound.bind(encrypter)
    return Object.assign(encrypter, {
      secureInbound: async (...[connection, options]: Parameters<typeof secureInbound>) => {
        before(connection)
        const secured = await secureInbound(connection, options)
        after(secured.connection, connection)
        return secured
      },
      secureOutbound: async (...[connection, options]: Parameters<typeof secureOutbound>) => {
        before(connection)
        const secured = await secureOutbound(connection, options)
        after(secured.connection, connection)
        return secured
      },
    })
  }
}
