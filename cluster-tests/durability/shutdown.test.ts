/** Checks `skein daemon --stop-tasks`, which systemd runs when the machine shuts down. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { SKEIN, api, run, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { firstMissing, testRequiring, testUnless } from '../../src/base/testing/needs.ts'
import { RUNSC } from '../../src/runtime/testing/gvisor.ts'
import { PrivateContainerd } from '../../src/runtime/testing/private-containerd.ts'
import { IMAGE, TestSwarm, simulateReboot } from '../harness/swarm.ts'
import { wasmImageArchive } from '../harness/wasm.ts'

const SUBNET = 216
const NEEDS = ['root', 'mounts', 'namespaces', 'busybox', 'conmon'] as const

/** Logs its starts, and the signals that it and its worker receive, in the file /notes/$0. */
const PROGRAM = `
  sh -c 'trap "echo worker >>/notes/$0" INT TERM; echo start >>/notes/$0; sleep 999 & wait' $0 &
  trap 'echo TERM >>/notes/$0' TERM
  trap 'sleep 0.2; echo INT >>/notes/$0; exit $1' INT
  while :; do sleep 999 & wait $!; done`

/** Starts workloads that run `PROGRAM`, and reads their notes. */
class Workloads {
  readonly #node: Daemon
  readonly #notes: string
  readonly #names: string[] = []

  constructor(swarm: TestSwarm) {
    this.#node = swarm.node(0)
    this.#notes = join(swarm.directory, 'notes')
    mkdirSync(this.#notes)
  }

  /** The workload exits with `exitCode` on its stop signal, which is SIGINT unless `line` has one. */
  async add(name: string, line: string, exitCode = 0): Promise<void> {
    this.#names.push(name)
    const signal = line.includes('--stop-signal') ? '' : '--stop-signal SIGINT '
    const mount = `--mount type=bind,source=${this.#notes},target=/notes`
    const words = `${line} --detach --name ${name} ${signal}${mount} ${IMAGE}`.split(' ')
    await skeinOk(this.#node, ...words, 'sh', '-c', PROGRAM, name, String(exitCode))
    await this.untilStarted(name, 1)
  }

  async untilStarted(name: string, count: number): Promise<void> {
    const starts = (): number => this.#read(name).split('start').length - 1
    await until(`start ${count} of ${name}`, () => Promise.resolve(starts() === count))
  }

  notes(): Record<string, string> {
    return Object.fromEntries(this.#names.map((name) => [name, this.#read(name)]))
  }

  #read(name: string): string {
    const path = join(this.#notes, name)
    return existsSync(path) ? readFileSync(path, 'utf8').trim().replaceAll('\n', ' ') : ''
  }
}

/** Stops the daemon and then its tasks, and returns the log of the second step. */
async function shutDown(node: Daemon): Promise<string> {
  await node.kill('SIGTERM')
  const argv = ['daemon', '--stop-tasks', '--data-dir', node.dataDirectory]
  const { code, stdout, stderr } = await run(SKEIN, argv)
  if (code !== 0) throw new Error(stdout + stderr)
  for (const kind of ['tasks', 'containers']) simulateReboot(join(node.dataDirectory, kind))
  return stdout + stderr
}

async function stateOf(node: Daemon, name: string): Promise<object> {
  return ((await api(node.socket, 'GET', `/containers/${name}/json`)) as { State: object }).State
}

testRequiring(...NEEDS).serial('tasks get their own signal at shutdown, and return', async (t) => {
  await using swarm = new TestSwarm(1, SUBNET)
  const node = swarm.node(0)
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const workloads = new Workloads(swarm)
  const service = 'service create --restart-delay 0s'
  await Promise.all([
    workloads.add('once', `${service} --restart-condition none`),
    workloads.add('job', `${service} --mode replicated-job`),
    workloads.add('deaf', `${service} --stop-signal SIGTERM --stop-grace-period 2s`),
    workloads.add('paused', 'run --restart unless-stopped'),
    workloads.add('failing', 'run --restart on-failure', 3),
    workloads.add('content', 'run --restart on-failure'),
    workloads.add('plain', 'run', 4),
  ])
  await api(node.socket, 'POST', '/containers/paused/pause')

  await shutDown(node)
  const { deaf, ...others } = workloads.notes()
  t.is(deaf, 'start TERM')
  for (const [name, notes] of Object.entries(others)) t.is(notes, 'start INT', name)

  await node.start()
  for (const name of ['once', 'job', 'deaf', 'paused', 'failing']) {
    await workloads.untilStarted(name, 2)
  }
  t.regex(await skeinOk(node, 'service', 'ps', '--no-trunc', 'job'), /Shutdown .*switched off/)
  t.like(await stateOf(node, 'content'), { Status: 'exited', ExitCode: 0 })
  t.like(await stateOf(node, 'plain'), { Status: 'exited', ExitCode: 4 })
})

testUnless(firstMissing(...NEEDS, 'containerd', 'runsc')).serial(
  'a shutdown stops the containers of every runtime, even paused ones (long)',
  async (t) => {
    await using containerd = await PrivateContainerd.start()
    const flags = ['--containerd', containerd.address, '--add-runtime', `gvisor=${RUNSC}`]
    await using swarm = new TestSwarm(1, SUBNET, [{ program: { command: [SKEIN], flags } }])
    const node = swarm.node(0)
    await swarm.start()
    await swarm.loadImage()
    const archive = join(swarm.directory, 'module.tar')
    writeFileSync(archive, wasmImageArchive('module:1'))
    await skeinOk(node, 'image', 'load', '--input', archive)
    const workloads = new Workloads(swarm)
    for (const runtime of ['containerd', 'gvisor']) {
      await workloads.add(runtime, `run --runtime ${runtime}`, 5)
      await workloads.add(`paused-${runtime}`, `run --runtime ${runtime}`, 5)
    }
    const module = '--name module --runtime wasm --stop-signal SIGINT module:1'
    await skeinOk(node, 'run', '--detach', ...module.split(' '))
    for (const name of ['paused-containerd', 'paused-gvisor', 'module']) {
      await api(node.socket, 'POST', `/containers/${name}/pause`)
    }

    t.log(await shutDown(node))
    await node.start()
    for (const [name, notes] of Object.entries(workloads.notes())) {
      t.is(notes, 'start INT', name)
      t.is(await skeinOk(node, 'wait', name), '5', name)
    }
    t.is(await skeinOk(node, 'wait', 'module'), '130')
  },
)
