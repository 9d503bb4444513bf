/** In-memory connections encrypted with real Noise. */
import { generateKeyPair } from '@libp2p/crypto/keys'
import type { ComponentLogger, Logger, MessageStream } from '@libp2p/interface'
import type { noise } from '@libp2p/noise'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { multiaddrConnectionPair } from '@libp2p/utils'

const silent: Logger = Object.assign(() => {}, {
  error: () => {},
  trace: () => {},
  enabled: false,
  newScope: (): Logger => silent,
})
const logger: ComponentLogger = { forComponent: () => silent }

/** An encrypter factory, in the form that libp2p takes. */
type EncrypterFactory = ReturnType<typeof noise>

/** Returns both ends of a secured connection: outbound first, then inbound. */
export async function securedPair(
  outboundFactory: EncrypterFactory,
  inboundFactory: EncrypterFactory,
): Promise<readonly [MessageStream, MessageStream]> {
  const ends = multiaddrConnectionPair()
  const [outbound, inbound] = await Promise.all([
    encrypter(outboundFactory),
    encrypter(inboundFactory),
  ])
  const [outboundResult, inboundResult] = await Promise.all([
    outbound.secureOutbound(ends[0]),
    inbound.secureInbound(ends[1]),
  ])
  return [outboundResult.connection, inboundResult.connection]
}

async function encrypter(factory: EncrypterFactory): Promise<ReturnType<EncrypterFactory>> {
  const privateKey = await generateKeyPair('Ed25519')
  const upgrader = { getStreamMuxers: () => new Map() }
  const components = { privateKey, peerId: peerIdFromPrivateKey(privateKey), logger, upgrader }
  return factory(components as never)
}
