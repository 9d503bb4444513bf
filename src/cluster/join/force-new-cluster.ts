/**
 * `swarm init --force-new-cluster`: after a majority is permanently lost, one manager starts a new
 * Raft history from its own state (`raft/runtime/recovery/fork.ts`). Every other node replaces its
 * replica with that history's first snapshot. This needs no new log entries or message types, so it
 * works in every format and with nodes of older releases.
 *
 * The same snapshot demotes the other managers and revokes their certificates. A crash therefore
 * leaves either the old cluster or the complete new one.
 */
import type { Requester } from '../../identity/requester.ts'
import { wallTimeText, type Clock } from '../../base/clock.ts'
import { invalidArgument, isSwarmError, preconditionError, SwarmError } from '../../base/errors.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import type { Random } from '../../base/random.ts'
import { formatHostPort } from '../../mesh/addresses.ts'
import { forkCluster, type Stores } from '../../raft/index.ts'
import { withRole } from '../../store/demotion.ts'
import { formatOf } from '../../store/format.ts'
import { StoreStateMachine } from '../../store/state-machine.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import type { NodeAddresses } from '../discovery/advertise.ts'
import type { ClusterKeys } from '../keys/cluster-keys.ts'
import type { AddressOptions } from '../membership-file.ts'
import { votersOf, type VotingMember } from '../roles/votes.ts'
import { addressesFor } from './start.ts'

interface Components {
  /** The replica on disk. It must not be open in a running member. */
  readonly stores: Stores
  readonly clock: Clock
  readonly random: Random
}

/** @throws INVALID_ARGUMENT; FAILED_PRECONDITION for a manager whose promotion is incomplete */
export function assertCanForceNewCluster(
  member: Pick<VotingMember, 'nodeId' | 'store' | 'raft'> & { readonly keys: ClusterKeys },
  request?: AddressOptions,
  addresses?: NodeAddresses,
): void {
  if (request !== undefined && addresses !== undefined) assertSameAddresses(request, addresses)
  const { nodeId, store, keys } = member
  if (votersOf(member).includes(nodeId) && keys.dataKey(store) !== undefined) return
  throw preconditionError(
    "swarm init: this node's promotion is not complete; force a new cluster on another manager",
  )
}

/** The other nodes look for this manager where it was. @throws INVALID_ARGUMENT */
function assertSameAddresses(request: AddressOptions, current: NodeAddresses): void {
  const listenAddress = formatHostPort(current.listen)
  const advertiseAddress = formatHostPort(current.advertised)
  if (request.listenAddress === '' && request.advertiseAddress === '') return
  const requested = addressesFor(request, { listenAddress, advertiseAddress })
  const fields = [
    ['--listen-addr', formatHostPort(requested.listen), listenAddress],
    ['--advertise-addr', formatHostPort(requested.advertised), advertiseAddress],
  ]
  const [flag, wanted, actual] = fields.find(([, a, b]) => a !== b) ?? []
  if (flag === undefined) return
  throw invalidArgument(
    `--force-new-cluster keeps this node's address, ${actual}; ` +
      `omit ${flag}, or first restart the daemon with ${flag} ${wanted}`,
  )
}

/** Makes `nodeId` the only manager of a new history. @throws STORAGE_CORRUPT, STORAGE_FULL */
export async function forceNewCluster(
  components: Components,
  nodeId: string,
  requester: Requester | undefined,
): Promise<void> {
  try {
    await fork(components, { nodeId, requester, committedOnly: false })
  } catch (error) {
    if (!isSwarmError(error, 'NOT_MANAGER')) throw error
    // The lost leader had started to demote this node. Since this may be the only manager left, try
    // again without the uncommitted entries.
    await fork(components, { nodeId, requester, committedOnly: true })
  }
}

interface ForkOptions {
  readonly nodeId: string
  readonly requester: Requester | undefined
  readonly committedOnly: boolean
}

/** @throws NOT_MANAGER if the log ends with this node's demotion or removal */
async function fork(
  { stores, clock, random }: Components,
  { nodeId, requester, committedOnly }: ForkOptions,
): Promise<void> {
  const stateMachine = new StoreStateMachine()
  const { store } = stateMachine
  const amend = (index: number): void => {
    if (store.get('nodes', nodeId)?.spec.Role !== 'manager') {
      throw new SwarmError('NOT_MANAGER', 'swarm init: this node was demoted in the meantime')
    }
    const transaction = {
      requestId: newIdentifier(random),
      at: wallTimeText(clock.wallMs()),
      actions: demoteOtherManagers(store, nodeId),
      ...(requester === undefined ? {} : { origin: { ...requester, nodeId } }),
    }
    const result = store.applyTransaction(transaction, index, formatOf(store))
    if (!result.ok) throw new SwarmError(result.code, result.message)
  }
  await forkCluster(stores, { id: nodeId, stateMachine, random, committedOnly, amend })
}

function demoteOtherManagers(store: StoreView, nodeId: string): readonly Action[] {
  return store
    .list('nodes')
    .filter(({ id, spec, certificate }) => {
      return id !== nodeId && (spec.Role === 'manager' || certificate !== undefined)
    })
    .map(({ certificate: _void, ...node }) => withRole(node, 'worker'))
}
