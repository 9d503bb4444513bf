import test from 'ava'
import { readContexts, writeContexts } from '../../../cli/client/contexts.ts'
import { knownMachines, writeMachines } from '../../../cli/client/machine-list.ts'
import { manager, runInProcess } from '../../../cli/testing/skein.ts'

test("--gone takes any host name, and leaves other swarms' hosts alone", async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const { swarm, socketPath, components } = fixture
  const environment = {
    XDG_CONFIG_HOME: components.dataDirectory,
    SKEIN_HOST: `unix://${socketPath}`,
  }
  const other = { host: 'ssh://till', description: '' }
  writeContexts(environment, { current: 'default', contexts: { other } })
  writeMachines(environment, [
    { nodeId: 'elsewhere', name: 'till', host: other.host },
    { nodeId: 'id-1', name: 'Till', host: 'ssh://root@known' },
  ])
  const hostnames = ['till', 'Till', 'back office']
  for (const [index, hostname] of hostnames.entries()) {
    const id = `id-${index}`
    await swarm.addNode({ id, hostname, role: 'worker', host: '127.0.0.2' })
    const { meta, ...node } = swarm.store.get('nodes', id) ?? t.fail()
    const object = { ...node, status: { ...node.status, state: 'down' as const } }
    await swarm.proposer.propose([
      { type: 'update', table: 'nodes', object, version: meta.version },
    ])
  }
  for (const hostname of hostnames) {
    const { exitCode, err } = await runInProcess(['machine', 'rm', '--gone', hostname], environment)
    t.is(exitCode, 0, err)
  }
  t.is(swarm.store.list('nodes').length, 1)
  t.is(readContexts(environment).contexts['other']?.host, other.host)
  t.deepEqual(
    knownMachines(environment).map(({ nodeId }) => nodeId),
    ['elsewhere'],
  )
})
