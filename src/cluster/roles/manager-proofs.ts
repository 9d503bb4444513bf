/**
 * Decides which members may lead: the voters in this node's Raft configuration, and any member that
 * presents a manager certificate newer than its record in this replica. A node that was down during
 * a promotion therefore follows the new manager, and a demoted manager is rejected even if it
 * presents its old certificate.
 *
 * A joining node's replica is out of date at first. Until the replica reaches the index of the
 * node's admission, the node relies on the list of managers that it received when it was admitted.
 */
import * as z from 'zod'
import { isSwarmError } from '../../base/errors.ts'
import { verifyCertificate } from '../../identity/certificate.ts'
import { isRecord } from '../../base/json.ts'
import { nodeIdOf, publicKeyOf } from '../../identity/peer-id.ts'
import { decodeSuccessions, newestRoot } from '../../identity/root-succession.ts'
import type { RootSuccession } from '../../identity/root-succession.ts'
import type { Mesh } from '../../mesh/interfaces.ts'
import type { Server } from '../../raft/index.ts'
import { features, featuresAt } from '../../store/features.ts'
import type { StoreView } from '../../store/view.ts'
import { CERTIFICATE_TIMEOUT_MS } from '../limits.ts'
import type { MembershipRecord } from '../membership-file.ts'
import { ignored, meshMethod } from '../../base/mesh-method.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** Requests a node's proof. It is decoded by `isProvenBy`, like those from other exchanges. */
export const CERTIFICATE_METHOD = meshMethod({
  name: 'cluster.certificate',
  callers: 'members',
  request: ignored,
  response: () => z.unknown(),
})

/** Maximum number of nodes whose replies are cached. The whole cache is cleared when it is full. */
const CACHED_NODES_MAX = 4_096

interface Components extends ClockAndLog {
  readonly store: StoreView
  readonly mesh: Pick<Mesh, 'handle' | 'request'>
}

/** The fields of the membership file that are available without the replica. */
type LocalRecord = Pick<
  MembershipRecord,
  'version' | 'nodeId' | 'rootPublicKey' | 'members' | 'admission'
>

interface CertificateRequest {
  readonly sentAtMs: number
  readonly result: Promise<boolean>
}

/** The proof that a manager presents. */
interface ManagerProof {
  readonly certificate: Uint8Array
  /** The chain of root key rotations, for nodes that only know a former root key. */
  readonly roots: readonly RootSuccession[]
}

/** A verified certificate. */
interface VerifiedCertificate {
  readonly serial: number
  /** The root key that this node knew at the time, and the one that signed the certificate. */
  readonly roots: readonly Uint8Array[]
}

/** Distinguishes managers from other members. */
export class ManagerProofs {
  readonly #components: Components
  readonly #record: LocalRecord
  #voters: ReadonlySet<string> = new Set()
  /** The most recent certificate request to each node. */
  readonly #requests = new Map<string, CertificateRequest>()
  /** Verified certificates by node ID. */
  readonly #verified = new Map<string, VerifiedCertificate>()
  #isRequired = false

  constructor(components: Components, record: LocalRecord) {
    this.#components = components
    this.#record = record
    const { mesh } = components
    mesh.handle(CERTIFICATE_METHOD, () => this.ownProof())
  }

  /** Returns this node's own proof, or undefined if it is not a manager. */
  ownProof(): ManagerProof | undefined {
    const { store } = this.#components
    const certificate = store.get('nodes', this.#record.nodeId)?.certificate
    if (certificate === undefined) return undefined
    return { certificate, roots: store.cluster()?.rootSuccessions ?? [] }
  }

  /**
   * Whether only managers may lead, which is the case once the swarm has the `managerProofs`
   * feature. The value then stays true, so that a peer gains nothing by posing as an older release.
   */
  get isRequired(): boolean {
    const { version } = this.#record
    this.#isRequired ||=
      featuresAt(version).managerProofs || features(this.#components.store).managerProofs
    return this.#isRequired
  }

  /** Records this node's current Raft configuration. */
  setServers(servers: readonly Server[]): void {
    const voters = servers.filter(({ suffrage }) => suffrage === 'voter')
    this.#voters = new Set(voters.map(({ id }) => id))
  }

  isManager(nodeId: string): boolean {
    const { admission } = this.#record
    const serial = this.#verifiedSerial(nodeId)
    if (admission !== undefined && this.#components.store.index < admission.index) {
      return admission.managers.includes(nodeId) || serial >= admission.index
    }
    return this.#voters.has(nodeId) || serial >= this.#minimumSerial(nodeId)
  }

  /** Whether a node, by default this one, was removed from the swarm but is still a voter. */
  isRemovedVoter(nodeId = this.#record.nodeId): boolean {
    const { store } = this.#components
    const isRemoved = store.cluster() !== undefined && store.get('nodes', nodeId) === undefined
    return isRemoved && this.#voters.has(nodeId)
  }

  /**
   * Returns the serial of the node's verified certificate, or -Infinity if it has no valid one. A
   * certificate is no longer valid once the root key that signed it has been replaced.
   */
  #verifiedSerial(nodeId: string): number {
    const proof = this.#verified.get(nodeId)
    const isValid = proof?.roots.some((root) => Buffer.compare(root, this.#root) === 0) === true
    return isValid ? proof.serial : Number.NEGATIVE_INFINITY
  }

  get #root(): Uint8Array {
    const { rootPublicKey } = this.#record
    return this.#components.store.cluster()?.rootPublicKey ?? Buffer.from(rootPublicKey, 'base64')
  }

  /**
   * Like `isManager`, but first requests the node's certificate. Concurrent calls share a request.
   */
  prove(nodeId: string): Promise<boolean> {
    const sentAtMs = this.#components.clock.monotonicMs()
    const last = this.#requests.get(nodeId)
    if (last !== undefined && sentAtMs - last.sentAtMs < CERTIFICATE_TIMEOUT_MS) {
      return last.result
    }
    if (this.#requests.size >= CACHED_NODES_MAX) {
      this.#requests.clear()
      this.#verified.clear()
    }
    const result = this.#requestProof(nodeId)
    this.#requests.set(nodeId, { sentAtMs, result })
    return result
  }

  /** Whether the node is a manager, given a proof that it presented in another exchange. */
  isProvenBy(nodeId: string, proof: unknown): boolean {
    if (!isRecord(proof) || !(proof['certificate'] instanceof Uint8Array)) return false
    try {
      const roots = decodeSuccessions(proof['roots'])
      this.#verify(nodeId, { certificate: proof['certificate'], roots })
    } catch (error) {
      if (isSwarmError(error, 'UNAUTHENTICATED')) return false
      throw error
    }
    return this.isManager(nodeId)
  }

  /**
   * Returns the lowest certificate serial that is accepted from the node. A certificate's serial is
   * the issuing replica's index, and a record's version is the index of its last change. The
   * certificate of a demoted or removed node is therefore older than that change.
   */
  #minimumSerial(nodeId: string): number {
    const { store } = this.#components
    const node = store.get('nodes', nodeId)
    if (node === undefined) return store.cluster() === undefined ? 0 : store.index
    const isCertified = node.spec.Role === 'manager' && node.certificate !== undefined
    return isCertified ? 0 : node.meta.version
  }

  async #requestProof(nodeId: string): Promise<boolean> {
    const { mesh, log } = this.#components
    const options = { timeoutMs: CERTIFICATE_TIMEOUT_MS }
    try {
      const proof = await mesh.request(nodeId, CERTIFICATE_METHOD, undefined, options)
      return this.isProvenBy(nodeId, proof)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.debug({ peer: nodeId, err: error }, 'peer did not prove that it is a manager')
      return false
    }
  }

  /** @throws UNAUTHENTICATED */
  #verify(nodeId: string, { certificate, roots }: ManagerProof): void {
    const { store } = this.#components
    const { members } = this.#record
    const root = this.#root
    const signer = newestRoot(root, roots)
    const { peerId, serial } = verifyCertificate(signer, certificate)
    const record = store.get('nodes', nodeId) ?? members.find((member) => member.nodeId === nodeId)
    // A manager that joined while this node was offline has no record here (`introductions.ts`).
    const isOwn = record ? record.peerId === peerId : nodeIdOf(publicKeyOf(peerId)) === nodeId
    if (isOwn) this.#verified.set(nodeId, { serial, roots: [root, signer] })
  }
}
