/** Truncates each kind of file in the data directories of a well-used manager and worker. */
import { cpSync, existsSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { api, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { isMemoryDirectory } from '../../src/host/files/memory-directory.ts'
import * as kinds from '../harness/file-kinds.ts'
import { fetchText } from '../harness/http.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const SUBNET = 147
const PORT = 8147
const FRACTIONS = [0.5, 0]

function command(daemon: Daemon, line: string): Promise<string> {
  return skeinOk(daemon, ...line.split(' '))
}

async function useSwarm(swarm: TestSwarm): Promise<void> {
  const manager = swarm.node(0)
  const policy = join(swarm.directory, 'policy.yml')
  writeFileSync(policy, 'admission: {privileged: enforce}')
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  for (const line of [
    'swarm update --snapshot-interval 10 --dispatcher-heartbeat 60s --task-history-limit 2',
    `policy apply ${policy}`,
    `secret create key ${policy}`,
    `service create -d --name job --mode global-job ${IMAGE} echo done`,
    `service create -d --name web --mode global -p ${PORT}:80 --secret key --restart-delay 0s ` +
      '--label skein.identity=on --mount src=data,dst=/data --stop-grace-period 0s ' +
      `--health-cmd true --health-interval 500ms ${IMAGE}`,
  ])
    await command(manager, line)
  for (const daemon of swarm.daemons) await untilServing(swarm, daemon)
}

async function useNode(daemon: Daemon): Promise<void> {
  for (const line of [
    'registry password',
    'ui token',
    'network create --driver bridge --scope local spare',
    'volume create --opt type=tmpfs --opt device=tmpfs share',
    `run -d --name local --restart always ${IMAGE}`,
    'exec local touch /precious',
  ])
    await command(daemon, line)
  writeFileSync(join(daemon.dataDirectory, 'volumes/data/rows'), 'precious')
  // Only a later release writes this file.
  writeFileSync(join(daemon.dataDirectory, 'version.json'), '{"version":1}')
  // LevelDB moves its log into a table when it is opened.
  await daemon.restart()
}

/** Waits until the manager knows of the process that really runs the node's task. */
async function untilServing(swarm: TestSwarm, daemon: Daemon): Promise<void> {
  await until(
    'the task to run',
    async () => {
      const pids = swarm.containerPids([daemon])
      const tasks = await swarm.running(swarm.node(0))
      return tasks.some(({ Status }) => pids.includes(Status.ContainerStatus?.PID ?? 0))
    },
    15_000,
  )
  await until('the port to answer', () => fetchText(daemon.host, PORT), 15_000)
}

/** Returns the previous content of each file. */
function truncate(
  daemon: Daemon,
  patterns: readonly string[],
  fraction: number,
): Map<string, Buffer> {
  const saved = new Map<string, Buffer>()
  for (const file of patterns.flatMap((kind) => kinds.filesOfKind(daemon.dataDirectory, kind))) {
    const path = join(daemon.dataDirectory, file)
    const content = readFileSync(path)
    saved.set(path, content)
    // The Raft log ends with a reserve of zeros, whose loss does no harm.
    const isRaftLog = /raft\/level\/\d+\.log$/.test(file)
    const length = isRaftLog ? content.findLastIndex((byte) => byte !== 0) + 1 : content.length
    truncateSync(path, Math.floor(length * fraction))
  }
  return saved
}

/** Undoes the damage that the node has tolerated, so that the next round starts afresh. */
function undo(saved: ReadonlyMap<string, Buffer>, fraction: number): void {
  for (const [path, content] of saved) {
    const damaged = content.subarray(0, Math.floor(content.length * fraction))
    const isUnchanged = existsSync(path) && readFileSync(path).equals(damaged)
    const wasDropped =
      !existsSync(path) && /(?:\.records\/\w+|passwords.json|tokens.json)$/.test(path)
    if (isUnchanged || wasDropped) writeFileSync(path, content)
    // A real power cut would have cleared the directory that this file pointed to.
    else if (isMemoryDirectory(String(content)))
      rmSync(String(content), { recursive: true, force: true })
  }
}

async function assertSurvives(
  t: ExecutionContext,
  swarm: TestSwarm,
  daemon: Daemon,
  fraction: number,
): Promise<void> {
  const lists: readonly (readonly string[])[] = Object.values(kinds.SURVIVED)
  const call = (method: string, path: string): Promise<unknown> => api(daemon.socket, method, path)
  for (let round = 0; lists.some(({ length }) => round < length); round++) {
    const patterns = lists.flatMap((list) => list[round] ?? [])
    await swarm.cutPower(daemon)
    const saved = truncate(daemon, patterns, fraction)
    t.log(`${daemon.options.name}: ${saved.size} files to ${fraction}: ${patterns.join(' ')}`)
    try {
      await daemon.start()
      await untilServing(swarm, daemon)
      if (patterns.includes('containers/*/state.json'))
        await call('POST', '/containers/local/start')
      await until(
        'the container to run with its files',
        () => command(daemon, 'exec local ls /precious'),
        15_000,
      )
      t.is(readFileSync(join(daemon.dataDirectory, 'volumes/data/rows'), 'utf8'), 'precious')
      t.like(await call('GET', `/images/${IMAGE}/json`), { RepoTags: [IMAGE] })
      t.like(await call('GET', '/volumes'), { Volumes: [{ Name: 'data' }, { Name: 'share' }] })
    } finally {
      undo(saved, fraction)
    }
  }
}

/** The node is off. Restoring its files is safe, because it does not participate in the swarm. */
async function assertRefuses(t: ExecutionContext, daemon: Daemon, fraction: number): Promise<void> {
  for (const kind of kinds.STOPS_DAEMON) {
    const saved = truncate(daemon, [kind], fraction)
    await t.throwsAsync(daemon.start(), { message: /exited during startup \(1\)/ })
    const lastLine = daemon.log().trimEnd().split('\n').at(-1) ?? ''
    t.regex(lastLine, new RegExp(`file ${[...saved.keys()][0]} is damaged; .*delete it`))
    undo(saved, fraction)
  }
  const [directory, backup] = [
    join(daemon.dataDirectory, 'swarm'),
    `${daemon.dataDirectory}.${fraction}`,
  ]
  cpSync(directory, backup, { recursive: true })
  for (const kind of kinds.STOPS_MEMBERSHIP) {
    t.not(truncate(daemon, [kind], fraction).size, 0, kind)
    await daemon.start()
    const { Swarm } = (await api(daemon.socket, 'GET', '/info')) as {
      Swarm: Record<string, string>
    }
    const expected = new RegExp(`^error .*swarm leave --force.*${directory}/${kind.split('/')[1]}`)
    t.regex(`${Swarm['LocalNodeState']} ${Swarm['Error']}`, expected, kind)
    await daemon.kill('SIGTERM')
    rmSync(directory, { recursive: true })
    cpSync(backup, directory, { recursive: true })
  }
}

function damageTest(
  title: string,
  body: (t: ExecutionContext, swarm: TestSwarm) => Promise<void>,
): void {
  testRequiring('root', 'mounts', 'busybox').serial(title, async (t) => {
    const settings = [1, 2].map((node) => {
      const host = `127.${SUBNET}.0.${node}`
      return { env: { SKEIN_REGISTRY_LISTEN: `${host}:5147`, SKEIN_UI_ADDR: `${host}:9147` } }
    })
    await using swarm = new TestSwarm(2, SUBNET, settings)
    try {
      await useSwarm(swarm)
      await body(t, swarm)
    } catch (error) {
      for (const daemon of swarm.daemons) t.log(daemon.log().slice(-5_000))
      throw error
    }
  })
}

for (const [index, role] of ['manager', 'worker'].entries()) {
  damageTest(
    `a ${role} runs its services again after damage that it can repair`,
    async (t, swarm) => {
      const daemon = swarm.node(index)
      await useNode(daemon)
      for (const fraction of FRACTIONS) {
        t.deepEqual(kinds.filesOfUnknownKind(daemon.dataDirectory), [])
        await assertSurvives(t, swarm, daemon, fraction)
      }
    },
  )

  damageTest(`a ${role} names any other damaged file, and the remedy`, async (t, swarm) => {
    const daemon = swarm.node(index)
    await useNode(daemon)
    await command(swarm.node(0), 'service update --force --update-monitor 1ms web')
    await daemon.kill('SIGTERM')
    for (const fraction of FRACTIONS) await assertRefuses(t, daemon, fraction)
    await daemon.start()
    await untilServing(swarm, daemon)
    t.is(await command(daemon, 'exec local ls /precious'), '/precious')
  })
}
