/**
 * The table of labelled join tokens. A row holds no secret: managers derive it from the cluster's
 * secrets (`identity/join-token.ts`), which workers cannot read.
 */
import { preconditionError } from '../../base/errors.ts'
import { requiredFormat } from '../features.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { fields, identifier, maybe, natural, record, text } from '../transactions/shape.ts'

/**
 * A manager computes two HMACs for each token whenever the set of tokens changes.
 * @limit nodes Labelled join tokens.
 */
export const LABELLED_TOKENS_MAX = 1_000

export interface LabelledTokenSpec {
  readonly Name: string
  /** The labels of each node that joins with the token. */
  readonly Labels: Readonly<Record<string, string>>
  /** How many nodes the token admits. Unlimited if absent. */
  readonly MaxUses?: number
}

export interface LabelledToken extends StoredObject {
  readonly spec: LabelledTokenSpec
  /** How many nodes the token has admitted, including those that have left since. */
  readonly uses: number
}

export const labelledTokens: TableDefinition<LabelledToken, 'name'> = {
  since: requiredFormat('labelledTokens'),
  indexes: { name: (token) => token.spec.Name },
  unique: {
    index: 'name',
    conflictMessage: (token) => `join token ${token.spec.Name} already exists`,
  },
  shape: fields({
    id: identifier,
    spec: fields({ Name: text, Labels: record, MaxUses: maybe(natural) }),
    uses: natural,
  }),
  check({ written, allStored }) {
    const kept = allStored().filter(({ id }) => !written.has(id))
    const others = [...written.values()].filter((token) => token !== undefined)
    if (kept.length + others.length <= LABELLED_TOKENS_MAX) return
    throw preconditionError(
      `a swarm can have at most ${LABELLED_TOKENS_MAX} labelled join tokens; ` +
        'remove one with: skein swarm join-token rm NAME',
    )
  },
}
