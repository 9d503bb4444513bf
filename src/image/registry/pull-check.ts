/**
 * Finds out whether any node could pull an image, so that a deployment can stop before it changes
 * anything. A worker may reach a registry that the managers cannot, so the other nodes are asked
 * too. A node that gives no answer, such as one of an older release, counts as able to pull.
 */
import * as z from 'zod'
import type { ClockAndLog } from '../../base/components.ts'
import { pause } from '../../base/deadline.ts'
import { isSwarmError, type SwarmError } from '../../base/errors.ts'
import { meshMethod, type RequestOf } from '../../base/mesh-method.ts'
import { imageNotFound } from '../../formats/missing-image.ts'
import type { ImagePeers } from '../interfaces.ts'
import type { NameLookup } from '../name-lookup.ts'
import { DEFAULT_TAG, parseReference } from '../oci/reference.ts'
import { referenceSchema } from '../peers/peer-protocol.ts'
import type { ImagePullPolicy } from '../policy-interfaces.ts'
import type { Registries } from './registries.ts'
import type { Repository } from './registry-client.ts'
import { UnreachableError } from './registry-errors.ts'

/** The other nodes are not asked if a registry answers this node within this time. */
const HEAD_START_MS = 2_000
/** After that, only this many are asked, until this node's own check has failed. */
const EARLY_PEERS_MAX = 3
/** Longer than a node needs to find that it cannot connect, even to an insecure registry. */
const CHECK_TIMEOUT_MS = 30_000

const METHOD = meshMethod({
  name: 'image.canPull',
  callers: 'managers',
  request: () =>
    z.object({ reference: referenceSchema, lookup: z.enum(['hub', 'swarm', 'legacy']).optional() }),
  response: () => z.boolean(),
})

type Query = RequestOf<typeof METHOD>

interface Components extends ClockAndLog {
  readonly peers: ImagePeers | undefined
  readonly lookup: Pick<NameLookup, 'resolve'>
  readonly policy: Pick<ImagePullPolicy, 'decide'>
  readonly registries: Pick<Registries, 'repositories'> | undefined
}

export class PullCheck {
  readonly #components: Components

  /** `closing` ends the checks that other nodes have asked for. */
  constructor(components: Components, closing: AbortSignal) {
    this.#components = components
    components.peers?.handle(
      METHOD,
      async (query) => (await this.#ownObstacle(query, closing)) === undefined,
    )
  }

  /** Returns this node's reason if no node has the image or can pull it. */
  async whyUnobtainable(query: Query, signal: AbortSignal): Promise<string | undefined> {
    try {
      if ((await this.#components.lookup.resolve(query.reference, signal)) !== undefined)
        return undefined
    } catch (error) {
      // A node that has not answered may have the image.
      if (isSwarmError(error, 'UNAVAILABLE')) return undefined
      throw error
    }
    return (await this.#swarmObstacle(query, signal))?.message
  }

  async #swarmObstacle(query: Query, parent: AbortSignal): Promise<SwarmError | undefined> {
    const finished = new AbortController()
    const signal = AbortSignal.any([parent, finished.signal])
    try {
      const own = this.#ownObstacle(query, signal)
      const isSlow = pause(this.#components.clock, HEAD_START_MS, signal)
      if ((await Promise.race([own, isSlow])) === undefined) return undefined
      const peers = this.#components.peers?.peers() ?? []
      const others = peers.map(async (nodeId, index) => {
        if (index >= EARLY_PEERS_MAX && (await own) === undefined) return true
        return await this.#canPull(nodeId, query, signal)
      })
      const canPull = await anyIsTrue([own.then((error) => error === undefined), ...others])
      return canPull ? undefined : await own
    } finally {
      finished.abort()
    }
  }

  /** Any answer from the image's registry will do, so no credentials are needed. */
  async #ownObstacle(
    { reference, lookup }: Query,
    signal: AbortSignal,
  ): Promise<SwarmError | undefined> {
    const { policy, registries } = this.#components
    const { sources, reason } = policy.decide(reference, lookup)
    const missing = imageNotFound(`image "${reference}"`, reason)
    if (sources === 'none' || registries === undefined) return missing
    const { tag = DEFAULT_TAG, digest = tag } = parseReference(reference)
    let obstacle = missing
    const maySupply = async (repository: Repository): Promise<boolean> => {
      const isMirror = !repository.config.endpoint.allowsCredentials
      try {
        return !((await repository.lacksManifest(digest, signal)) && isMirror)
      } catch (error) {
        if (!isSwarmError(error)) throw error
        if (!(error instanceof UnreachableError)) return true
        if (!isMirror || obstacle === missing) obstacle = error.forImage({ isOnNoNode: true })
        return false
      }
    }
    const repositories = registries.repositories(reference, { isMirrorOnly: sources === 'mirrors' })
    return (await anyIsTrue(repositories.map(maySupply))) ? undefined : obstacle
  }

  async #canPull(nodeId: string, query: Query, signal: AbortSignal): Promise<boolean> {
    const { peers, log } = this.#components
    try {
      const options = { signal, timeoutMs: CHECK_TIMEOUT_MS }
      return (await peers?.request(nodeId, METHOD, query, options)) !== false
    } catch (error) {
      log.debug({ peer: nodeId, err: error }, 'image request failed')
      return true
    }
  }
}

/** Resolves as soon as one answer is true, or when all are false. */
function anyIsTrue(answers: readonly Promise<boolean>[]): Promise<boolean> {
  return new Promise((resolve, reject) => {
    const all = answers.map(async (answer) => (await answer) && resolve(true))
    Promise.all(all).then(() => resolve(false), reject)
  })
}
