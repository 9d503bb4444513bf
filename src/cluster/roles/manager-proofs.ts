/**
 * Which members may lead, as far as this node can tell: the voters of Raft's configuration here,
 * and whoever shows a manager's certificate that is newer than what this replica knows of it. So a
 * node that slept through a promotion follows the new manager, and a demoted one is refused with
 * the certificate that it kept.
 *
 * The replica of a node that joins begins with the swarm's past. Until it has caught up with the
 * day of its admission, the node goes by what the manager that admitted it said.
 */
import type { Clock } from '../../base/clock.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { verifyCertificate } from '../../identity/certificate.ts'
import { isRecord } from '../../identity/fields.ts'
import { decodeSuccessions, newestRoot } from '../../identity/root-succession.ts'
import type { RootSuccession } from '../../identity/root-succession.ts'
import type { Mesh } from '../../mesh/ports.ts'
import type { Server } from '../../raft/index.ts'
import { features, featuresAt } from '../../store/features.ts'
import type { StoreView } from '../../store/view.ts'
import { CERTIFICATE_TIMEOUT_MS } from '../limits.ts'
import type { MembershipRecord } from '../membership-file.ts'

/** Name of the request for the certificate of the node that answers. */
export const CERTIFICATE_METHOD = 'cluster.certificate'

/** Nodes that were asked and are remembered; all are forgotten at once when there are more. */
const ASKED_MAX = 4_096

interface Components {
  readonly store: StoreView
  readonly mesh: Pick<Mesh, 'handle' | 'request'>
  readonly clock: Clock
  readonly log: Logger
}

/** What this node knows besides its replica. */
type Known = Pick<
  MembershipRecord,
  'version' | 'nodeId' | 'rootPublicKey' | 'members' | 'admission'
>

interface Question {
  readonly askedAtMs: number
  readonly answer: Promise<boolean>
}

/** What a manager shows. */
interface ManagerProof {
  readonly certificate: Uint8Array
  /** For those who know a former root key only. */
  readonly roots: readonly RootSuccession[]
}

/** A certificate that was found valid. */
interface Shown {
  readonly serial: number
  /** The root key that this node knew then, and the one that signed. */
  readonly roots: readonly Uint8Array[]
}

/** Tells managers from other members. */
export class ManagerProofs {
  readonly #components: Components
  readonly #known: Known
  #voters: ReadonlySet<string> = new Set()
  /** The last one that each node was asked. */
  readonly #questions = new Map<string, Question>()
  /** By node id. */
  readonly #shown = new Map<string, Shown>()
  #isRequired = false

  constructor(components: Components, known: Known) {
    this.#components = components
    this.#known = known
    const { mesh } = components
    mesh.handle(CERTIFICATE_METHOD, () => Promise.resolve(this.own()))
  }

  /** What shows others that this node is a manager; undefined when it is none. */
  own(): ManagerProof | undefined {
    const { store } = this.#components
    const certificate = store.get('nodes', this.#known.nodeId)?.certificate
    if (certificate === undefined) return undefined
    return { certificate, roots: store.cluster()?.rootSuccessions ?? [] }
  }

  /**
   * Whether only managers may lead: true once the swarm has `managerProofs`. It then stays true, so
   * that nobody gains by posing as an older release.
   */
  get isRequired(): boolean {
    const { version } = this.#known
    this.#isRequired ||=
      featuresAt(version).managerProofs || features(this.#components.store).managerProofs
    return this.#isRequired
  }

  /** Raft's configuration in force here. */
  setServers(servers: readonly Server[]): void {
    const voters = servers.filter(({ suffrage }) => suffrage === 'voter')
    this.#voters = new Set(voters.map(({ id }) => id))
  }

  isManager(nodeId: string): boolean {
    const { admission } = this.#known
    const serial = this.#shownSerial(nodeId)
    if (admission !== undefined && this.#components.store.index < admission.index) {
      return admission.managers.includes(nodeId) || serial >= admission.index
    }
    return this.#voters.has(nodeId) || serial >= this.#oldestSerial(nodeId)
  }

  /** Whether a node, by default this one, was removed from the swarm but is still a voter. */
  isRemovedVoter(nodeId = this.#known.nodeId): boolean {
    const { store } = this.#components
    const isGone = store.cluster() !== undefined && store.get('nodes', nodeId) === undefined
    return isGone && this.#voters.has(nodeId)
  }

  /** What was signed by a root key that has been replaced since proves nothing any more. */
  #shownSerial(nodeId: string): number {
    const shown = this.#shown.get(nodeId)
    const isValid = shown?.roots.some((root) => Buffer.compare(root, this.#root) === 0) === true
    return isValid ? shown.serial : Number.NEGATIVE_INFINITY
  }

  get #root(): Uint8Array {
    const { rootPublicKey } = this.#known
    return this.#components.store.cluster()?.rootPublicKey ?? Buffer.from(rootPublicKey, 'base64')
  }

  /** As `isManager`, once the node was asked for its certificate: one question at a time. */
  prove(nodeId: string): Promise<boolean> {
    const askedAtMs = this.#components.clock.monotonicMs()
    const last = this.#questions.get(nodeId)
    if (last !== undefined && askedAtMs - last.askedAtMs < CERTIFICATE_TIMEOUT_MS) {
      return last.answer
    }
    if (this.#questions.size >= ASKED_MAX) {
      this.#questions.clear()
      this.#shown.clear()
    }
    const answer = this.#ask(nodeId)
    this.#questions.set(nodeId, { askedAtMs, answer })
    return answer
  }

  /** Whether the node is a manager, by the proof that it has shown elsewhere. */
  isProvenBy(nodeId: string, shown: unknown): boolean {
    if (!isRecord(shown) || !(shown['certificate'] instanceof Uint8Array)) return false
    try {
      const roots = decodeSuccessions(shown['roots'])
      this.#note(nodeId, { certificate: shown['certificate'], roots })
    } catch (error) {
      if (isSwarmError(error, 'UNAUTHENTICATED')) return false
      throw error
    }
    return this.isManager(nodeId)
  }

  /**
   * A certificate's serial is the index of the replica that issued it, and a record's version that
   * of its last change: the certificate of a node that was demoted or removed is older than that.
   */
  #oldestSerial(nodeId: string): number {
    const { store } = this.#components
    const node = store.get('nodes', nodeId)
    if (node === undefined) return store.cluster() === undefined ? 0 : store.index
    const isCertified = node.spec.Role === 'manager' && node.certificate !== undefined
    return isCertified ? 0 : node.meta.version
  }

  async #ask(nodeId: string): Promise<boolean> {
    const { mesh, log } = this.#components
    const options = { timeoutMs: CERTIFICATE_TIMEOUT_MS }
    try {
      const shown = await mesh.request(nodeId, CERTIFICATE_METHOD, undefined, options)
      return this.isProvenBy(nodeId, shown)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.debug({ peer: nodeId, err: errorText(error) }, 'peer did not prove to be a manager')
      return false
    }
  }

  /** @throws UNAUTHENTICATED */
  #note(nodeId: string, { certificate, roots }: ManagerProof): void {
    const { store } = this.#components
    const { members } = this.#known
    const root = this.#root
    const signer = newestRoot(root, roots)
    const { peerId, serial } = verifyCertificate(signer, certificate)
    const known = store.get('nodes', nodeId) ?? members.find((member) => member.nodeId === nodeId)
    if (known?.peerId === peerId) this.#shown.set(nodeId, { serial, roots: [root, signer] })
  }
}
