import test from 'ava'
import { verifyManagerClaim } from './manager-claim.ts'
import type { NodeJson } from '../../api/nodes/node-json.ts'
import type { SwarmJson } from '../../api/swarm/swarm-json.ts'

const node = (Role: string) => ({ Spec: { Role, Name: 'a' } }) as NodeJson
const daemon = (Manager: string) => ({
  swarm: () => Promise.resolve({ JoinTokens: { Manager } } as SwarmJson),
})
const target = { label: 'root@x', host: 'ssh://root@x', node: undefined }
const verify = (role: string, expected: string, actual: string) =>
  verifyManagerClaim(target, node(role), { trusted: daemon(expected), machine: daemon(actual) })

test("a machine at a new address counts as a manager only if it knows the managers' token", async (t) => {
  const message = /claims to be the manager a/
  await t.notThrowsAsync(verify('manager', 'secret', 'secret'))
  await t.notThrowsAsync(verify('worker', 'secret', ''))
  await t.throwsAsync(verify('manager', 'secret', 'guess'), { message })
  await t.throwsAsync(verify('manager', '', ''), { message })
})
