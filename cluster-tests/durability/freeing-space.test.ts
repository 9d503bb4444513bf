/** Checks what a node can still do while another program takes every free block of its disk. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { fetchText } from '../harness/http.ts'
import { SmallDisk } from '../harness/small-disk.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { createWeb, nodeIdOf, pids } from '../harness/web.ts'

const DISK_MIB = 96
const PORT = 8186
const diskTest = testRequiring('root', 'mounts', 'busybox').serial

/** Fills the disk, and takes any space that is freed until the result is disposed of. */
function keepFull(disk: SmallDisk): AsyncDisposable {
  disk.fill()
  const path = join(disk.path, 'filler')
  const script = 'while :; do printf %4096s >>"$0" || sleep 0.02; done'
  const filler = spawn('sh', ['-c', script, path], { stdio: 'ignore' })
  return {
    async [Symbol.asyncDispose]() {
      filler.kill()
      await once(filler, 'exit')
      rmSync(path, { force: true })
      disk.free()
    },
  }
}

async function untilOutput(daemon: Daemon, command: string, expected: RegExp): Promise<void> {
  await until(`"${command}" to print ${expected}`, async () => {
    const output = await skeinOk(daemon, ...command.split(' '))
    if (!expected.test(output)) throw new Error(output)
    return true
  })
}

diskTest('the only manager reports an exit, frees space and restarts on a full disk', async (t) => {
  using disk = new SmallDisk(DISK_MIB)
  await using swarm = new TestSwarm(1, 186, [{ dataDirectory: join(disk.path, 'n1') }])
  await swarm.start()
  await swarm.form(1)
  const daemon = swarm.node(0)
  const run = (command: string): Promise<string> => skeinOk(daemon, ...command.split(' '))
  const tasks = await createWeb(swarm, 1, PORT, '--mount', 'src=data,dst=/data')
  await run(`run --detach --name alone --network none --volume own:/data ${IMAGE}`)
  await run(`image tag ${IMAGE} other:1`)
  {
    await using _filler = keepFull(disk)
    process.kill(at(pids(tasks), 0), 'SIGKILL')
    await untilOutput(daemon, 'service ps --no-trunc web', /waiting to start: the disk is full/)
    t.regex(await run('service ls'), / 0\/1 /)
    t.is((await skein(daemon, 'status', '--check')).code, 1)
    await run('rm --force alone')
    await run('volume rm own')
    await run('image rm other:1')
  }
  const restarted = await swarm.untilRunning(daemon, 1)

  await daemon.kill('SIGTERM')
  disk.fill()
  await daemon.start()
  await using _filler = keepFull(disk)
  t.deepEqual(pids(await swarm.untilRunning(daemon, 1)), pids(restarted))
  await run('service scale --detach web=0')
  await run('service rm web')
  await untilOutput(daemon, 'volume prune --all --force', /^data$/m)
  await run('image prune --all --force')
  t.is(await run('image ls --quiet'), '')
  t.deepEqual(swarm.containerPids(), [])
})

diskTest(
  'a worker with a full disk gives up a dead task, and still serves its port (long)',
  async (t) => {
    using disk = new SmallDisk(DISK_MIB)
    await using swarm = new TestSwarm(2, 186, [{}, { dataDirectory: join(disk.path, 'n2') }])
    await swarm.start()
    await swarm.form(1)
    const [manager, worker] = [swarm.node(0), swarm.node(1)]
    const workerId = await nodeIdOf(worker)
    const tasks = await createWeb(swarm, 2, PORT)
    {
      await using _filler = keepFull(disk)
      await skeinOk(manager, 'node', 'update', '--label-add', `note=${'x'.repeat(8_000)}`, workerId)
      for (const pid of pids(tasks)) process.kill(pid, 'SIGKILL')
      await until('both tasks to run on the manager', async () => {
        return (
          (await swarm.running(manager)).filter(({ NodeID }) => NodeID !== workerId).length === 2
        )
      })
      t.regex(await until('a response', () => fetchText(worker.host, PORT)), /^replica/)
      t.regex(await skeinOk(worker, 'info'), /Swarm: active/)
      t.regex(await skeinOk(manager, 'status'), /n2 .*data directory is full/)
      const late = ['--detach', '--name', 'late', '--constraint', 'node.role==worker', IMAGE]
      await skeinOk(manager, 'service', 'create', ...late)
      await untilOutput(manager, 'service ps --no-trunc late', /the disk is full on 1 node/)
    }
    await untilOutput(manager, 'service ps late', /n2 +Running +Running/)
  },
)
