/**
 * The manager's side of a copy. The data goes directly from the source to the destination, first in
 * rounds while the containers run, and then once more after the final pass.
 */
import type { CopyProgress, CopyRequest, CopyResult, VolumeCopier } from './interfaces.ts'
import type { Timer } from '../../base/clock.ts'
import { errorText, isSwarmError, invalidArgument, SwarmError } from '../../base/errors.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import type { Digest } from '../../image/oci/digest.ts'
import type { RequestOptions } from '../../mesh/interfaces.ts'
import { VOLUME_NAME } from '../../store/specs/local-volume.ts'
import { type SessionRequest, decodeMessage, type Message, type Step } from './messages.ts'
import { VOLUMES_MAX } from './methods.ts'
import type { BaseComponents } from '../../base/components.ts'

/** Another round follows one that moved more than this, so that the final pass has little to do. */
const SMALL_ROUND_BYTES = 16 << 20
const ROUNDS_MAX = 4
/** Well within a session's lease. */
const RENEW_MS = 5_000
const REQUEST_TIMEOUT_MS = 20_000
const CLOSE_TIMEOUT_MS = 3_000
/** Allows for listing large volumes. */
const INSPECT_TIMEOUT_MS = 60_000

export interface CopierComponents extends BaseComponents {
  /** Sends a message to the `NodeCopies` of any node, including this one. */
  readonly send: (nodeId: string, body: SessionRequest, options: RequestOptions) => Promise<unknown>
  readonly logIndex: () => number
  /** Whether the swarm has the `volumeIdentities` feature. */
  readonly hasIdentities: () => boolean
  readonly hostnameOf: (nodeId: string) => string
}

type CopyOptions = Parameters<VolumeCopier['copy']>[1] & {
  readonly beforeSnapshot?: () => void
  /** Runs after the final pass. If it throws, nothing is installed. */
  readonly afterSnapshot?: (result: Message<'scanResult'>) => Promise<void>
}

interface MeshCopyResult extends CopyResult {
  /** The digest of each volume's snapshot. */
  readonly manifests: readonly Digest[]
}

export class MeshCopier implements VolumeCopier {
  readonly #components: CopierComponents

  constructor(components: CopierComponents) {
    this.#components = components
  }

  async copy(request: CopyRequest, options: CopyOptions): Promise<MeshCopyResult> {
    const { fromNodeId, toNodeId, existing, containers, markSource = false } = request
    const { clock, random, logIndex } = this.#components
    const volumes = checkedNames(request.volumes)
    if (fromNodeId === toNodeId)
      throw invalidArgument('copy: the source and the destination are one node')
    const session = { ...options, id: newIdentifier(random) }
    await using source = new RemoteSession(this.#components, fromNodeId, session)
    await using destination = new RemoteSession(this.#components, toNodeId, session)
    const subject = { volumes, identifies: this.#components.hasIdentities() }
    const announced = decodeMessage(
      'sendResult',
      await source.run({ type: 'send', ...subject, toNodeId, containers, index: logIndex() }),
    )
    const held = decodeMessage(
      'receiveResult',
      await destination.run({ type: 'receive', ...subject, ...announced, fromNodeId, existing }),
    )
    await copyInRounds(source, destination, held)
    options.beforeSnapshot?.()
    const snapshotMs = clock.monotonicMs()
    const takenMs = Math.floor(clock.wallMs())
    const final = await source.scan({ isFinal: true, takenMs, ...held })
    const { manifests, snapshots = [], ...figures } = final
    await options.afterSnapshot?.(final)
    const { sentBytes } = await destination.fetch({ manifests, isFinal: true })
    await destination.run({ type: 'build' }, 'install')
    if (containers === 'stopped') await source.run({ type: 'confirm', marks: false })
    const installed = await destination.run({ type: 'install', snapshots })
    const { keptAs } = decodeMessage('installResult', installed)
    if (containers === 'stopped') await source.run({ type: 'confirm', marks: markSource })
    const versions = Object.fromEntries(
      volumes.flatMap((name, index) => {
        const version = snapshots[index]?.version
        return version === undefined ? [] : [[name, version] as const]
      }),
    )
    const ageMs = Math.ceil(clock.monotonicMs() - snapshotMs)
    return { ...figures, sentBytes, keptAs, versions, ageMs, manifests }
  }

  async inspect(
    nodeId: string,
    names: readonly string[],
    { signal, sourceNodeIds }: Parameters<VolumeCopier['inspect']>[2],
  ): Promise<Message<'inspectResult'>> {
    if (names.length === 0) return []
    const request = { type: 'inspect', volumes: checkedNames(names), sourceNodeIds } as const
    const options = { signal, timeoutMs: INSPECT_TIMEOUT_MS }
    const response = await send(this.#components, nodeId, request, options)
    const states = decodeMessage('inspectResult', response)
    return names.map((name) => states[request.volumes.indexOf(name)] ?? 'other')
  }
}

async function copyInRounds(
  source: RemoteSession,
  destination: RemoteSession,
  held: Message<'receiveResult'>,
): Promise<void> {
  const indexed = destination.run({ type: 'index' })
  let previousBytes = Infinity
  for (let round = 1; round <= ROUNDS_MAX; round++) {
    const [{ manifests }] = await Promise.all([source.scan({ isFinal: false, ...held }), indexed])
    const { chunkBytes } = await destination.fetch({ manifests, isFinal: false })
    if (chunkBytes <= SMALL_ROUND_BYTES || chunkBytes > previousBytes / 2) return
    previousBytes = chunkBytes
  }
}

/** The manager's handle on one node's session. */
class RemoteSession implements AsyncDisposable {
  readonly #components: CopierComponents
  readonly #nodeId: string
  readonly #options: CopyOptions & { readonly id: string }
  #state: 'new' | 'open' | 'closed' = 'new'
  #renewal: Timer | undefined

  constructor(
    components: CopierComponents,
    nodeId: string,
    options: CopyOptions & { readonly id: string },
  ) {
    this.#components = components
    this.#nodeId = nodeId
    this.#options = options
  }

  async scan(step: Omit<Step & { type: 'scan' }, 'type'>): Promise<Message<'scanResult'>> {
    return decodeMessage('scanResult', await this.run({ type: 'scan', ...step }, 'snapshot'))
  }

  async fetch(step: Omit<Step & { type: 'fetch' }, 'type'>): Promise<Message<'fetchResult'>> {
    return decodeMessage('fetchResult', await this.run({ type: 'fetch', ...step }, 'transfer'))
  }

  /** Runs a step to its end, and reports its progress if it has a phase. */
  async run(step: Step, phase?: CopyProgress['phase']): Promise<unknown> {
    const { id, onProgress } = this.#options
    this.#renewal?.cancel()
    this.#state = 'open'
    let request: SessionRequest = { type: 'start', id, step }
    for (; ; request = { type: 'poll', id }) {
      const { isDone, progress, result } = decodeMessage('status', await this.#send(request))
      if (phase !== undefined) onProgress?.({ phase, ...progress })
      if (!isDone) continue
      this.#renewLater()
      return result
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const wasOpened = this.#state === 'open'
    this.#state = 'closed'
    this.#renewal?.cancel()
    // If the node does not get this, the session's lease runs out.
    if (wasOpened) await this.#notify('close', CLOSE_TIMEOUT_MS)
  }

  #send(request: SessionRequest): Promise<unknown> {
    const options = { signal: this.#options.signal, timeoutMs: REQUEST_TIMEOUT_MS }
    return send(this.#components, this.#nodeId, request, options)
  }

  /** Keeps the session alive while the other node works. If that fails, so does the next step. */
  #renewLater(): void {
    if (this.#state === 'closed') return
    this.#renewal = this.#components.clock.after(RENEW_MS, () => {
      void this.#notify('poll', REQUEST_TIMEOUT_MS)
      this.#renewLater()
    })
  }

  /** Never rejects. */
  async #notify(type: 'poll' | 'close', timeoutMs: number): Promise<void> {
    try {
      await this.#components.send(this.#nodeId, { type, id: this.#options.id }, { timeoutMs })
    } catch (error) {
      const fields = { peer: this.#nodeId, request: type, err: error }
      this.#components.log.debug(fields, 'a request for a copy failed')
    }
  }
}

/** Sends a request, and names the node in its error. */
async function send(
  components: CopierComponents,
  nodeId: string,
  request: SessionRequest,
  options: RequestOptions,
): Promise<unknown> {
  try {
    options.signal?.throwIfAborted()
    return await components.send(nodeId, request, options)
  } catch (error) {
    if (options.signal?.aborted === true) throw new SwarmError('ABORTED', 'copy: it was cancelled')
    const subject = `node ${components.hostnameOf(nodeId)}`
    const code = isSwarmError(error) ? error.code : 'INTERNAL'
    if (code === 'UNIMPLEMENTED')
      throw new SwarmError(
        'UNAVAILABLE',
        `${subject} is still starting, or is too old to copy volumes`,
      )
    const isTransient = code === 'TIMED_OUT' || code === 'SHUTTING_DOWN'
    throw new SwarmError(isTransient ? 'UNAVAILABLE' : code, `${subject}: ${errorText(error)}`, {
      cause: error,
    })
  }
}

/** @throws INVALID_ARGUMENT */
function checkedNames(names: readonly string[]): string[] {
  const invalid = names.find((name) => !VOLUME_NAME.test(name))
  if (invalid !== undefined)
    throw invalidArgument(`${JSON.stringify(invalid)} is not a valid volume name`)
  if (names.length > 0 && names.length <= VOLUMES_MAX) return [...new Set(names)]
  throw invalidArgument(`copy: it takes between 1 and ${VOLUMES_MAX} volumes`)
}
