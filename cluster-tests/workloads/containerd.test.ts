/** Runs a service and a container through containerd, and kills each of the two daemons. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { api, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { identifyProcess } from '../../src/host/process-identity.ts'
import { findMissingContainerSupport } from '../../src/runtime/testing/executors.ts'
import { PrivateContainerd } from '../../src/runtime/testing/private-containerd.ts'
import { IMAGE, TestSwarm, type TaskJson } from '../harness/swarm.ts'

const missing =
  firstMissing('root', 'busybox', 'containerd') ?? (await findMissingContainerSupport())
const withContainerd = testUnless(missing).serial

const resources = new AsyncDisposableStack()
let containerd: PrivateContainerd
let swarm: TestSwarm

/** Serves a page, logs a line on SIGUSR1, and exits with 9 on SIGUSR2. */
const PROGRAM = `mkdir /site; cp /run/secrets/page /site/index.html; httpd -p 81 -h /site
trap 'echo signalled' USR1; trap 'exit 9' USR2; trap exit TERM
echo "hello $WORD"; echo oops >&2; while :; do sleep 600 & wait; done`

const cli = (...args: readonly string[]): Promise<string> => skeinOk(swarm.node(0), ...args)

test.before(async () => {
  if (missing !== undefined) return
  containerd = resources.use(await PrivateContainerd.start())
  const env = { SKEIN_CONTAINERD: containerd.address, SKEIN_DEFAULT_RUNTIME: 'containerd' }
  swarm = resources.use(new TestSwarm(1, 138, [{ env }]))
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const page = join(swarm.directory, 'page')
  writeFileSync(page, 'top secret')
  await cli('secret', 'create', 'page', page)
  await cli('network', 'create', '--driver', 'overlay', 'back')
  const flags = [
    ['--name', 'web', '--network', 'back', '--secret', 'page', '--env', 'WORD=ahoy'],
    ['--health-cmd', 'echo >>/checks', '--health-interval', '300ms', '--health-retries', '1'],
    ['--publish', '18138:81', '--restart-delay', '0s', '--entrypoint', 'sh'],
  ].flat()
  await cli('service', 'create', '--detach', ...flags, IMAGE, '-c', PROGRAM)
})

test.after.always(() => resources.disposeAsync())

async function runningTask(): Promise<{ readonly id: string; readonly pid: number }> {
  const [task] = await swarm.untilRunning(swarm.node(0), 1)
  const pid = task?.Status.ContainerStatus?.PID
  if (task === undefined || !pid) throw new Error('the running task has no process')
  return { id: task.ID, pid }
}

async function untilCheckedAgain(pid: number): Promise<void> {
  const count = (): number => readFileSync(`/proc/${pid}/root/checks`).length
  const before = count()
  await until('two more health checks', () => Promise.resolve(count() >= before + 2))
}

function untilEnded(id: string): Promise<TaskJson> {
  return until('the task to end', async () =>
    (await swarm.tasks(swarm.node(0))).find(
      ({ ID, Status }) => ID === id && ['failed', 'shutdown'].includes(Status.State),
    ),
  )
}

withContainerd('a service has a network, a secret, a health check, logs and exec', async (t) => {
  const { id, pid } = await runningTask()
  t.deepEqual(await containerd.list('tasks'), [id])
  await untilCheckedAgain(pid)
  t.like(await api(swarm.node(0).socket, 'GET', `/containers/${id}/json`), {
    State: { Health: { Status: 'healthy' } },
    HostConfig: { Runtime: 'containerd' },
  })
  t.like(await skein(swarm.node(0), 'service', 'logs', '--raw', 'web'), {
    stdout: 'hello ahoy\n',
    stderr: 'oops\n',
  })
  const exec = await skein(swarm.node(0), 'exec', 'web.1', 'sh', '-c', 'echo $WORD; exit 7')
  t.like(exec, { code: 7, stdout: 'ahoy\n' })
  t.is(await (await fetch('http://127.138.0.1:18138/')).text(), 'top secret')
})

withContainerd(
  'names, top, stats, diff, cp and pause work on a standalone container',
  async (t) => {
    const { socket } = swarm.node(0)
    await cli('network', 'create', '--driver', 'bridge', 'lan')
    await cli(
      'run',
      '--detach',
      '--name',
      'solo',
      '--network',
      'lan',
      '--entrypoint',
      'sleep',
      IMAGE,
      '600',
    )
    t.regex(
      await cli('run', '--rm', '--network', 'lan', '--entrypoint', 'ping', IMAGE, '-c1', 'solo'),
      /1 packets received/,
    )
    const [source, copy] = [join(swarm.directory, 'page'), join(swarm.directory, 'copy')]
    await cli('cp', source, 'solo:/copied')
    const get = async (path: string): Promise<string> =>
      JSON.stringify(await api(socket, 'GET', `/containers/solo/${path}`))
    t.regex(await get('changes'), /"\/copied"/)
    t.regex(await get('top'), /sleep 600/)
    t.regex(await get('stats?stream=false&one-shot=true'), /"pids_stats":\{"current":1\b/)
    await api(socket, 'POST', '/containers/solo/pause')
    t.regex(await containerd.ctr('tasks', 'list'), /PAUSED/)
    await api(socket, 'POST', '/containers/solo/restart?t=0')
    t.is(await cli('exec', 'solo', 'cat', '/copied'), 'top secret')
    await api(socket, 'POST', '/containers/solo/stop?t=0')
    await cli('cp', 'solo:/copied', copy)
    t.is(readFileSync(copy, 'utf8'), 'top secret')
    await cli('rm', 'solo')
  },
)

withContainerd('a task keeps running and logging when either daemon is killed', async (t) => {
  const task = await runningTask()
  await containerd.kill()
  await untilCheckedAgain(task.pid)
  await swarm.node(0).kill()
  process.kill(task.pid, 'SIGUSR1')
  const log = join(swarm.node(0).dataDirectory, 'tasks', task.id, 'log')
  await until('the line', () => Promise.resolve(readFileSync(log, 'utf8').includes('signalled')))
  await swarm.node(0).start()
  await untilCheckedAgain(task.pid)
  await containerd.restart()
  t.deepEqual(await runningTask(), task)
  t.is(await cli('service', 'logs', '--raw', 'web'), 'hello ahoy\nsignalled')
})

withContainerd('a task that ends while the daemon is down keeps its exit code', async (t) => {
  const { id, pid } = await runningTask()
  await swarm.node(0).kill()
  process.kill(pid, 'SIGUSR2')
  await until('the exit', () => Promise.resolve(identifyProcess(pid) === undefined))
  await swarm.node(0).start()
  t.like((await untilEnded(id)).Status, { State: 'failed', ContainerStatus: { ExitCode: 9 } })
  t.not((await runningTask()).id, id)
})

withContainerd('the first task to find containerd down waits for it', async (t) => {
  const old = await runningTask()
  await containerd.kill()
  process.kill(old.pid, 'SIGUSR2')
  const waiting = await until('the successor to report the runtime', async () =>
    (await swarm.tasks(swarm.node(0))).find(({ Status }) => Status.Err?.includes('containerd')),
  )
  t.regex(waiting.Status.Err ?? '', /^runtime "containerd" does not work on this node: cannot/)
  await containerd.restart()
  t.not((await runningTask()).id, old.id)
})

withContainerd('after a power cut, only the new task is left in containerd', async (t) => {
  const old = await runningTask()
  await containerd.kill()
  await swarm.cutPower(swarm.node(0))
  await swarm.node(0).start()
  await untilEnded(old.id)
  await containerd.restart()
  const { id } = await runningTask()
  await until('the cleanup', async () => !(await containerd.list('containers')).includes(old.id))
  t.deepEqual(await containerd.list('containers'), [id])
})
