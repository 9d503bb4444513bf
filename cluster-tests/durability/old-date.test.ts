/** Boots real daemons with an old date, like boards without a clock battery. */
import { api, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { ServiceJson } from '../../src/api/services/service-json.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { CLOCK_AT_1970, FROM_SOURCES } from '../harness/wrong-clock.ts'

const test = testRequiring('busybox')

test('a job keeps running after a boot in 1970, and status reports the clock', async (t) => {
  const env = { NODE_OPTIONS: '' }
  await using swarm = new TestSwarm(1, 199, [{ env, program: FROM_SOURCES }])
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const node = swarm.node(0)
  await skeinOk(
    node,
    'service',
    'create',
    '--name',
    'tick',
    '--schedule',
    '*/2 * * * * *',
    IMAGE,
    'true',
  )
  t.notRegex((await skein(node, 'status')).stdout, /clock/)

  await node.kill('SIGKILL')
  Object.assign(env, CLOCK_AT_1970)
  await node.start()
  const iteration = async (): Promise<number> => {
    const { JobStatus } = (await api(node.socket, 'GET', '/services/tick')) as ServiceJson
    return JobStatus?.JobIteration.Index ?? 0
  }
  const before = await until('the job', () =>
    iteration().then(
      (index) => ({ index }),
      () => undefined,
    ),
  )
  await until('two more runs', async () => (await iteration()) >= before.index + 2)
  const { code, stdout } = await skein(node, 'status', '--check')
  t.not(code, 0)
  t.regex(stdout, /n1 at risk: its clock has jumped back/)
})
