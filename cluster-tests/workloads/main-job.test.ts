/** Skein's main job, with three real daemons. It runs without privileges. */
import test from 'ava'
import { skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { distinctResponses } from '../harness/http.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const PORT = 8_239
const REPLICAS = 3

/** Waits until the published port of `daemon` reaches every replica, and returns their nodes. */
async function nodesReachedThrough(daemon: Daemon): Promise<string[]> {
  const responses = await until(`every replica to respond through ${daemon.host}`, async () => {
    const distinct = await distinctResponses(daemon.host, PORT, 3 * REPLICAS)
    return distinct.size === REPLICAS && [...distinct]
  })
  return responses.map((response) => response.replace(/^replica \S+ on /, '')).toSorted()
}

test('three nodes balance a service, and recover from the loss of their leader', async (t) => {
  await using swarm = new TestSwarm(3, 239)
  await swarm.start()
  await swarm.form(3)
  await swarm.loadImage()
  await skeinOk(
    swarm.node(0),
    ...['service', 'create', '--name', 'web', '--replicas', `${REPLICAS}`, '-p', `${PORT}:80`],
    ...['--env', 'NODE={{.Node.Hostname}}', IMAGE],
  )
  for (const daemon of swarm.daemons) {
    t.deepEqual(await nodesReachedThrough(daemon), ['n1', 'n2', 'n3'])
  }

  const leader = await swarm.leader()
  await swarm.cutPower(leader)
  const survivors = swarm.daemons.filter((daemon) => daemon !== leader)
  t.not(await swarm.leader(survivors), leader)
  for (const daemon of survivors) {
    const nodes = await nodesReachedThrough(daemon)
    t.deepEqual(new Set(nodes), new Set(survivors.map(({ options }) => options.name)))
  }
})
