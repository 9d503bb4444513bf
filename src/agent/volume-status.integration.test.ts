/** Tests what the statuses of real tasks say about their volumes. */
import { firstVersion } from '../store/specs/volume-version.ts'
import { AgentSuite, NEVER, type AgentFixture } from './testing/agent-fixture.ts'

const suite = await AgentSuite.prepare('volume-status', '10.213.97')
const test = suite.containerTest

const volumes = [{ name: 'db', version: firstVersion('volume') }]
const arrival = Promise.withResolvers<void>()
suite.volumes = {
  prepare: async (_plan, { onWaiting }) => {
    await onWaiting('no data', ['db'])
    await arrival.promise
    return volumes
  },
  release: () => Promise.resolve([]),
}

function assign({ cluster }: AgentFixture, slot: number, Command: string[]): Promise<string> {
  const Mounts = [{ Type: 'volume', Source: 'db', Target: '/data' }] as const
  const ContainerSpec = { Image: 'busybox:1', Command, StopGracePeriod: 1e7, Mounts }
  const spec = { ContainerSpec, RestartPolicy: NEVER }
  return cluster.assign(suite.nodeId, spec, { address: suite.nextAddress(), slot })
}

test('a task reports the volumes that it lacks, and then those that it started on', async (t) => {
  const fixture = await suite.createFixture(t)
  const { cluster } = fixture
  const [job, server] = [
    await assign(fixture, 1, ['true']),
    await assign(fixture, 2, ['sleep', '600']),
  ]
  await cluster.until(() => cluster.task(job).status.err !== undefined, 'the task to wait')
  t.like(cluster.task(job).status, { err: 'no data', missingVolumes: ['db'], volumes: undefined })
  arrival.resolve()
  const expected = { volumes, err: undefined, missingVolumes: undefined }
  t.like((await cluster.untilState(job, 'complete')).status, expected)
  t.like((await cluster.untilState(server, 'running')).status, expected)
  await fixture.restart()
  await cluster.setDesiredState(server, 'shutdown')
  t.like((await cluster.untilState(server, 'shutdown')).status, expected)
})
