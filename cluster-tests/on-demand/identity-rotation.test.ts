/** Rotates the SPIFFE authority while the leader dies, a node is offline, and roles change. */
import { api, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import type { IdentityJson } from '../../src/features/spiffe/api-types.ts'
import { defined } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { isInBundle, startIdentityService } from '../harness/identity-authority.ts'
import { TestSwarm, type TaskJson } from '../harness/swarm.ts'
import { fetchIdentity, workloadClient } from '../harness/workload-api.ts'

const rootTest = testRequiring('root', 'namespaces').serial

async function show({ socket }: Daemon): Promise<IdentityJson> {
  return (await api(socket, 'GET', '/skein/identity')) as IdentityJson
}

async function untilTrusted(manager: Daemon, task: TaskJson): Promise<void> {
  await until('a certificate that the bundle verifies', async () => {
    return await isInBundle(manager, (await fetchIdentity(task)).certificate)
  })
}

rootTest('the next leader finishes the rotation that revoking a manager began', async (t) => {
  await using swarm = new TestSwarm(5, 241)
  const [stolen, worker] = [swarm.node(3), swarm.node(4)]
  await swarm.start()
  await swarm.form(4)
  await swarm.tolerateSlowStarts()
  await swarm.loadImage()
  const web = await startIdentityService(swarm, 'web', worker)
  const { certificate } = await fetchIdentity(web)
  const managers = swarm.daemons.slice(0, 3)
  const leader = await swarm.leader(managers)
  const survivor = defined(
    managers.find((manager) => manager !== leader),
    'another manager',
  )
  const exposed = (await show(survivor)).Roots.map(({ ID }) => ID)

  // The frozen worker still counts as reachable, so the rotation waits for it.
  worker.signal('SIGSTOP')
  const revocation = skein(leader, 'node', 'revoke', stolen.options.name)
  await until('the removal of the node', async () => (await swarm.nodes(survivor)).length === 4)
  await leader.kill()
  t.is((await show(survivor)).Rotation, 'urgent')
  t.not((await revocation).code, 0)

  await until('the end of the rotation', async () => (await show(survivor)).Rotation === 'none')
  const { Roots: roots } = await show(survivor)
  t.deepEqual(
    roots.map(({ ID }) => exposed.includes(ID)),
    [false, false],
  )
  t.false(await isInBundle(survivor, certificate))
  worker.signal('SIGCONT')
  await untilTrusted(survivor, web)
})

rootTest(
  'a planned rotation waits for an offline node, and keeps its certificate valid',
  async (t) => {
    await using swarm = new TestSwarm(2, 241)
    const [manager, worker] = [swarm.node(0), swarm.node(1)]
    await swarm.start()
    await swarm.form(1)
    await swarm.tolerateSlowStarts()
    await swarm.loadImage()
    const web = await startIdentityService(swarm, 'web', worker)
    const { certificate } = await fetchIdentity(web)
    await worker.kill('SIGTERM')
    await skeinOk(manager, 'identity', 'rotate')
    t.regex(await skeinOk(manager, 'identity', 'show'), /planned, waiting for n2/)

    await worker.start()
    await until(
      'a certificate from the next root',
      async () => (await fetchIdentity(web)).certificate.issuer !== certificate.issuer,
      60_000,
    )
    await untilTrusted(manager, web)
    t.true(await isInBundle(manager, certificate))
    await until('only the tokens to be left', async () => {
      return (await skeinOk(manager, 'identity', 'show')).includes('old tokens')
    })
  },
)

rootTest(
  'a promoted node signs without a leader, and its demotion replaces the roots',
  async (t) => {
    await using swarm = new TestSwarm(3, 241)
    const [manager, other] = [swarm.node(0), swarm.node(1)]
    await swarm.start()
    await swarm.form(1)
    await swarm.tolerateSlowStarts()
    await swarm.loadImage()
    await skeinOk(manager, 'identity', 'update', '--trust-domain', 'example.org')
    const web = await startIdentityService(swarm, 'web', other)
    const { certificate } = await fetchIdentity(web)
    const untilReplaced = async (command: readonly string[]): Promise<void> => {
      const known = (await show(manager)).Roots.map(({ ID }) => ID)
      await skeinOk(manager, ...command)
      await until('a new root to sign', async () => {
        const { Roots: roots } = await show(manager)
        return roots.some(({ ID, State }) => State === 'signing' && !known.includes(ID))
      })
    }

    // Revoking a worker rotates the data key, and keeps the next root, whose keys must be resealed.
    await skeinOk(manager, 'node', 'revoke', 'n3')
    t.false(await isInBundle(manager, certificate))

    await skeinOk(manager, 'node', 'promote', 'n2')
    await until('the promoted node to vote', async () => {
      const managers = await swarm.nodes(other)
      return managers.every(({ ManagerStatus }) => ManagerStatus?.Reachability === 'reachable')
    })
    await manager.kill()
    using client = workloadClient(web)
    t.is(await client.validate(await client.fetchToken(['db']), 'db'), 'spiffe://example.org/web')
    await manager.start()
    await swarm.leader()

    const beforeDemotion = (await fetchIdentity(web)).certificate
    await untilReplaced(['node', 'demote', 'n2'])
    await untilReplaced(['swarm', 'ca', '--rotate'])
    t.true(await isInBundle(manager, beforeDemotion))
    await skeinOk(manager, 'identity', 'rotate', '--force')
    t.false(await isInBundle(manager, beforeDemotion))
    await untilTrusted(manager, web)
  },
)
