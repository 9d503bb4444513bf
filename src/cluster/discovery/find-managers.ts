/**
 * Finds managers of the swarm that a join token names, on the links of this machine. Who answers
 * knows the digest of the root key; that it is a manager is proven when this node joins through it.
 */
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import { parseJoinToken } from '../../identity/join-token.ts'
import { hostPortText } from '../../mesh/addresses.ts'
import { BeaconVoice, speakingAddresses } from '../../mesh/discovery/beacon.ts'
import {
  BEACON_NONCE_BYTES,
  beaconKey,
  decodeBeacon,
  encodeBeacon,
} from '../../mesh/discovery/beacon-message.ts'

/** How long answers are waited for after each question. */
const ANSWERS_MS = [200, 400, 800, 1_600, 2_000]

/** Managers that are tried; more answers are dropped. */
const FOUND_MAX = 8

interface Components {
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

/** `host:port` of each. @throws INVALID_ARGUMENT the token; UNAVAILABLE when nobody answers */
export async function findManagers(
  { clock, random, log }: Components,
  asker: { readonly token: string; readonly nodeId: string; readonly listenHost: string },
): Promise<readonly string[]> {
  const key = beaconKey('joiners', parseJoinToken(asker.token).rootDigest)
  const nonce = random.bytes(BEACON_NONCE_BYTES)
  const found = new Set<string>()
  const addresses = speakingAddresses(asker.listenHost)
  using voice = await BeaconVoice.open(log, addresses, (bytes, { address }) => {
    const answer = decodeBeacon(bytes, { here: undefined, seek: undefined, answer: key })
    if (answer === undefined || !Buffer.from(answer.nonce).equals(nonce)) return
    if (found.size < FOUND_MAX) found.add(hostPortText({ host: address, port: answer.port }))
  })
  const question = encodeBeacon({ type: 'seek', port: 0, nonce, nodeId: asker.nodeId }, key)
  for (const waitMs of ANSWERS_MS) {
    if (found.size > 0) break
    await voice.send(question)
    await delay(clock, waitMs)
  }
  if (found.size > 0) return [...found].toSorted((a, b) => Number(isLocal(a)) - Number(isLocal(b)))
  const names = [...new Set(addresses.map(({ name }) => name))].join(', ')
  const where = names === '' ? 'this node listens on no link' : `no manager answers on ${names}`
  throw new SwarmError(
    'UNAVAILABLE',
    `swarm join: ${where}; name a manager: skein swarm join --token TOKEN HOST:PORT`,
  )
}

/** Addresses of one link are tried last: others of the same machine serve more. */
function isLocal(address: string): boolean {
  return address.includes('%')
}
