/** Manager operations on the swarm itself: its settings, keys, tokens and upgrades. */
import type { NodeRevocation } from './roles/node-revocation.ts'
import type { SwarmManagement, SwarmUpgrade } from './interfaces.ts'
import { decryptBackup } from '../identity/backup-encryption.ts'
import type * as commands from '../control/commands/commands.ts'
import { formatJoinToken, labelledSecret } from '../identity/join-token.ts'
import type { Requester } from '../identity/requester.ts'
import { onBehalfOf, type Action } from '../store/transactions/transaction.ts'
import type { LabelledToken } from '../store/tables/labelled-tokens.ts'
import { retireRoots } from '../store/spiffe-authority.ts'
import type { StoreView } from '../store/view.ts'
import { currentCluster, type ClusterKeys } from './keys/cluster-keys.ts'
import { proposeContended } from '../store/transactions/contended-proposal.ts'
import type { SwarmMember } from './member.ts'
import { revokeNode } from './roles/revocation.ts'
import { upgradeSwarm } from './upgrade/upgrade.ts'
import type { ManagerAccess } from './roles/vote-removal.ts'

/** Each operation calls `swarm.manager()`, which throws if this node is not a manager. */
export class Management implements SwarmManagement {
  readonly #swarm: ManagerAccess<SwarmMember>
  readonly #manager: () => SwarmMember

  constructor(swarm: ManagerAccess<SwarmMember>) {
    this.#swarm = swarm
    this.#manager = swarm.manager
  }

  async joinTokens(): Promise<{ readonly worker: string; readonly manager: string }> {
    const { store, keys } = this.#manager()
    return Promise.resolve(keys.tokens(store))
  }

  async labelledToken(token: LabelledToken): Promise<string> {
    const { store, keys } = this.#manager()
    const secret = labelledSecret(keys.secrets(store), token)
    return Promise.resolve(formatJoinToken(currentCluster(store).rootPublicKey, secret))
  }

  async rotateJoinTokens(
    which: { readonly worker: boolean; readonly manager: boolean },
    requester?: Requester,
  ): Promise<void> {
    await this.#change(requester, (keys, store) => [keys.rotateTokens(store, which)])
  }

  async createOneTimeToken(role: 'worker' | 'manager', requester?: Requester): Promise<string> {
    const member = this.#manager()
    const { secret, token } = member.keys.newOneTimeToken(member.store)
    await this.#change(requester, (keys, store) => [keys.addOneTimeToken(store, { role, secret })])
    return token
  }

  async update(
    request: Parameters<typeof commands.updateCluster>[1],
    requester?: Requester,
  ): Promise<void> {
    const { updateCluster } = await import('../control/commands/commands.ts')
    await this.#change(requester, (_keys, store) => updateCluster(store, request))
  }

  unlockKey(): Promise<string> {
    const { store, keys } = this.#manager()
    return Promise.resolve(keys.unlockKey(store))
  }

  async newUnlockKey(requester?: Requester): Promise<void> {
    await this.#change(requester, (keys, store) => [keys.newUnlockKey(store)])
    // Wait for this node's key file to be rewritten, because the caller may discard the old unlock
    // key as soon as this method returns.
    await this.#manager().untilKeyStored()
  }

  async rotateRoot(requester?: Requester): Promise<void> {
    await this.#change(requester, (keys, store) => [
      ...keys.rotateDataKey(store, { root: true }),
      ...retireRoots(store, { urgency: 'planned', areKeysExposed: true }),
    ])
  }

  revoke(
    id: string,
    options: { readonly force: boolean },
    requester?: Requester,
  ): Promise<NodeRevocation> {
    return revokeNode(this.#swarm, { id, ...options, requester })
  }

  sealBackup(content: Uint8Array): ReturnType<SwarmManagement['sealBackup']> {
    return Promise.resolve(this.#manager().keys.sealBackup(content))
  }

  openBackup(key: string, ciphertext: Uint8Array): Promise<Uint8Array> {
    // Turn a synchronous exception into a rejected promise.
    return Promise.resolve().then(() => decryptBackup(key, ciphertext))
  }

  async upgrade(
    options: { readonly force: boolean },
    requester?: Requester,
  ): Promise<SwarmUpgrade> {
    return upgradeSwarm(this.#manager(), { ...options, requester })
  }

  async #change(
    requester: Requester | undefined,
    buildActions: (keys: ClusterKeys, store: StoreView) => readonly Action[],
  ): Promise<void> {
    const { store, keys, proposer, nodeId } = this.#manager()
    await proposeContended(onBehalfOf(proposer, requester, nodeId), () => buildActions(keys, store))
  }
}
