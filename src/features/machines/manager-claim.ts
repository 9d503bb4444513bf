/**
 * A machine reports its own node ID. A compromised worker that reported a manager's ID could get
 * the unlock key, or get that manager removed.
 */
import type { SwarmApi } from '../../client/swarm-api.ts'
import { CommandError } from '../../cli/parser/command.ts'
import { nodeName, type Target } from './nodes.ts'
import type { NodeJson } from '../../api/nodes/node-json.ts'

type Daemon = Pick<SwarmApi, 'swarm'>

/**
 * Checks that a machine at a new address is a manager, if it claims to be one. Only managers know
 * the managers' join token, and the machine has to send it, so the check reveals nothing.
 * @throws CommandError
 */
export async function verifyManagerClaim(
  target: Target,
  claimed: NodeJson | undefined,
  daemons: { readonly trusted: Daemon; readonly machine: Daemon },
): Promise<void> {
  if (target.node !== undefined || claimed?.Spec.Role !== 'manager') return
  const [expected, actual] = await Promise.all([daemons.trusted.swarm(), daemons.machine.swarm()])
  const token = expected.JoinTokens.Manager
  if (token !== '' && token === actual.JoinTokens.Manager) return
  throw new CommandError(
    `the machine claims to be the manager ${nodeName(claimed)}, but does not know the managers' ` +
      'join token; try again if the token was just rotated, or treat the machine as compromised',
  )
}
