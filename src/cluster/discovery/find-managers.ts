/**
 * Searches the local networks for managers of the swarm that a join token belongs to. A reply only
 * shows that its sender knows the digest of the root key. The sender is authenticated as a manager
 * later, during the join.
 */
import { delay } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { parseJoinToken } from '../../identity/join-token.ts'
import { formatHostPort } from '../../mesh/addresses.ts'
import { BeaconAnnouncer, announceSources } from '../../mesh/discovery/beacon.ts'
import {
  BEACON_NONCE_BYTES,
  beaconKey,
  decodeBeacon,
  encodeBeacon,
} from '../../mesh/discovery/beacon-message.ts'
import type { BaseComponents } from '../../base/components.ts'

/** How long to wait for replies after each successive query. */
const REPLY_TIMEOUTS_MS = [200, 400, 800, 1_600, 2_000]

/** Maximum number of managers to try. Further replies are dropped. */
const FOUND_MAX = 8

interface Query {
  readonly token: string
  readonly nodeId: string
  readonly listenHost: string
  readonly signal?: AbortSignal
}

/**
 * Returns the `host:port` of each manager found.
 * @throws INVALID_ARGUMENT for an invalid token; UNAVAILABLE if no manager replies
 */
export async function findManagers(
  components: BaseComponents,
  request: Query,
): Promise<readonly string[]> {
  const { found, silence } = await searchForManagers(components, request)
  if (found.length > 0) return found
  throw new SwarmError(
    'UNAVAILABLE',
    `swarm join: ${silence}; specify a manager: skein swarm join --token TOKEN HOST:PORT`,
  )
}

/** Like {@link findManagers}, but `found` may be empty. `silence` is the explanation for that. */
export async function searchForManagers(
  { clock, random, log }: BaseComponents,
  request: Query,
): Promise<{ readonly found: readonly string[]; readonly silence: string }> {
  const key = beaconKey('joiners', parseJoinToken(request.token).rootDigest)
  const nonce = random.bytes(BEACON_NONCE_BYTES)
  const found = new Set<string>()
  const addresses = announceSources(request.listenHost)
  using announcer = await BeaconAnnouncer.open(log, addresses, (bytes, { address }) => {
    const reply = decodeBeacon(bytes, { here: undefined, seek: undefined, answer: key })
    if (reply === undefined || !Buffer.from(reply.nonce).equals(nonce)) return
    if (found.size < FOUND_MAX) found.add(formatHostPort({ host: address, port: reply.port }))
  })
  const query = encodeBeacon({ type: 'seek', port: 0, nonce, nodeId: request.nodeId }, key)
  for (const waitMs of REPLY_TIMEOUTS_MS) {
    if (found.size > 0 || addresses.length === 0) break
    await announcer.send(query)
    await delay(clock, waitMs, request.signal)
  }
  const names = [...new Set(addresses.map(({ name }) => name))].join(', ')
  const silence =
    names === '' ? 'this node is not listening on any network' : `no manager responded on ${names}`
  const sorted = [...found].toSorted((a, b) => Number(isLinkLocal(a)) - Number(isLinkLocal(b)))
  return { found: sorted, silence }
}

/**
 * Whether the address is link-local. Such addresses are tried last, because a machine's other
 * addresses are more widely usable.
 */
function isLinkLocal(address: string): boolean {
  return address.includes('%')
}
