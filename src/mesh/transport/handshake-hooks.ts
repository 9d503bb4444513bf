/** Changes to connections where libp2p's encrypter secures them, in either direction. */
import type { ConnectionEncrypter, MessageStream } from '@libp2p/interface'

/** Makes an encrypter, as libp2p asks for it. */
export type MakeEncrypter<C, E> = (components: C) => ConnectionEncrypter<E>

/** What is done to a connection. */
interface SecuringSteps {
  readonly before?: (connection: MessageStream) => void
  /** `secured` is what the multiplexer gets, `connection` what is below. */
  readonly after: (secured: MessageStream, connection: MessageStream) => void
}

/** The same encrypter, with these steps around its own. */
export function aroundSecuring<C, E>(
  make: MakeEncrypter<C, E>,
  { before, after }: SecuringSteps,
): MakeEncrypter<C, E> {
  return (components) => {
    const encrypter = make(components)
    const secureInbound = encrypter.secureInbound.bind(encrypter)
    const secureOutbound = encrypter.secureOutbound.bind(encrypter)
    return Object.assign(encrypter, {
      secureInbound: async (...[connection, options]: Parameters<typeof secureInbound>) => {
        before?.(connection)
        const secured = await secureInbound(connection, options)
        after(secured.connection, connection)
        return secured
      },
      secureOutbound: async (...[connection, options]: Parameters<typeof secureOutbound>) => {
        before?.(connection)
        const secured = await secureOutbound(connection, options)
        after(secured.connection, connection)
        return secured
      },
    })
  }
}
