/** The manager's side of a join with a labelled token. */
import { SwarmError } from '../../base/errors.ts'
import { useLabelledToken } from '../../control/commands/token-commands.ts'
import type { LabelledSecret } from '../../identity/join-proof.ts'
import { labelledSecret } from '../../identity/join-token.ts'
import type { ClusterSecrets } from '../../identity/sealing.ts'
import type { JoiningNode } from '../../mesh/join/join-server.ts'
import type { LabelledTokenSpec } from '../../store/tables/labelled-tokens.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import type { ClusterKeys } from '../keys/cluster-keys.ts'

interface Components {
  readonly store: StoreView
  readonly keys: ClusterKeys
}

interface Cached {
  readonly secrets: ClusterSecrets
  /** Identifies the set of tokens, however often they have been used. */
  readonly versions: string
  readonly list: readonly LabelledSecret[]
}

/**
 * Returns a function that lists the tokens' secrets. The list is cached, because a peer that has
 * not authenticated can cause the call.
 */
export function labelledSecrets({ store, keys }: Components): () => readonly LabelledSecret[] {
  let cached: Cached | undefined
  return () => {
    const secrets = keys.secrets(store)
    const tokens = store.list('labelledTokens')
    const versions = tokens.map(({ meta }) => meta.createdVersion).join()
    if (cached?.secrets !== secrets || cached.versions !== versions) {
      const list = tokens.map((token) => ({ id: token.id, secret: labelledSecret(secrets, token) }))
      cached = { secrets, versions, list }
    }
    return cached.list
  }
}

/**
 * Returns the labels that the node's token grants, and the actions that count its use. A member
 * whose first reply was lost is not counted again. A token never changes a member's labels.
 * @throws UNAUTHENTICATED, ALREADY_EXISTS, INVALID_ARGUMENT
 */
export function labelledAdmission(
  { store, keys }: Components,
  { labelled, nodeId }: JoiningNode,
): { readonly labels: LabelledTokenSpec['Labels']; readonly actions: readonly Action[] } {
  if (labelled === undefined) return { labels: {}, actions: [] }
  const token = store.get('labelledTokens', labelled.id)
  if (token === undefined || labelledSecret(keys.secrets(store), token) !== labelled.secret) {
    throw new SwarmError('UNAUTHENTICATED', 'join token: invalid or rotated secret')
  }
  const { Name: name, Labels: labels } = token.spec
  const member = store.get('nodes', nodeId)
  if (member === undefined) return { labels, actions: [useLabelledToken(store, token)] }
  if (Object.entries(labels).every(([key, value]) => member.spec.Labels?.[key] === value)) {
    return { labels, actions: [] }
  }
  throw new SwarmError(
    'ALREADY_EXISTS',
    `node ${nodeId} was admitted earlier without the labels of join token ${name}; ` +
      `on a manager, run: skein node rm --force ${nodeId}`,
  )
}
