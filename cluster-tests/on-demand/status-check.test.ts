/** `status --check` and `ps` must not show a healthy swarm while part of it is broken or silent. */
import { once } from 'node:events'
import { createServer } from 'node:net'
import { api, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import type { TaskJson } from '../../src/api/services/task-json.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const containerTest = testRequiring('root', 'mounts', 'busybox')

async function untilCheck(node: Daemon, code: number, pattern: RegExp): Promise<void> {
  await until(`status --check to exit with ${code} and show ${pattern}`, async () => {
    const result = await skein(node, 'status', '--check')
    if (result.code !== code || !pattern.test(result.stdout)) throw new Error(result.stdout)
    return true
  })
}

containerTest('a port that is taken and a lost quorum show on every node', async (t) => {
  await using swarm = new TestSwarm(3, 146)
  await swarm.start()
  await swarm.form(2)
  await swarm.loadImage()
  const [first, second, worker] = [swarm.node(0), swarm.node(1), swarm.node(2)]
  const other = createServer().listen(18_458, worker.host).unref()
  await once(other, 'listening')
  const flags = '-d --name web --mode global -p 18458:80 --no-healthcheck --stop-signal KILL'
  await skeinOk(first, 'service', 'create', ...flags.split(' '), IMAGE)
  for (const node of [second, worker])
    await untilCheck(node, 1, /n3 error: a published port is not served: .*in use.*\(affects web\)/)
  other.close()
  await untilCheck(first, 0, /1\/1 converged/)
  t.like(await skein(worker, 'status', '--check'), { code: 0 })

  await second.kill('SIGKILL')
  t.like(await skein(first, 'status', '--check'), { code: 1 })
  await untilCheck(worker, 1, /no contact with a leader/)
  await until('the task to be unknown', async () => /n2 +Unknown/.test(await skeinOk(first, 'ps')))
  const tasks = await skeinOk(first, 'service', 'ps', 'web')
  t.regex(tasks, /n2 +Running +Unknown \(was running\)/)
  t.regex(tasks, /n3 +Running +Running /)
  t.regex(await skeinOk(first, 'service', 'ls'), / 2\/3 \(1 unknown\) /)
  const listed = (await api(first.socket, 'GET', '/tasks')) as TaskJson[]
  t.like(listed.find(({ SkeinUnknown }) => SkeinUnknown)?.Status, {
    State: 'running',
    Err: undefined,
  })
})
