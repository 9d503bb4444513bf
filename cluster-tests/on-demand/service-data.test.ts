/**
 * Checks with real daemons and containers that a service stays on the node that has its data, and
 * that both the skein and docker CLIs tell the user when it cannot stay there.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const dataTest = testRequiring('docker', 'root', 'mounts').serial

function stackFile(device: string): string {
  return `
version: '3.8'
services:
  db:
    image: ${IMAGE}
    command: [sh, -c, 'echo x >>/data/starts; exec httpd -f -p "$$PORT"']
    stop_signal: SIGKILL
    volumes: ['data:/data']
  scratch:
    image: ${IMAGE}
    stop_signal: SIGKILL
    volumes: ['memory:/memory']
volumes:
  data:
  memory:
    driver_opts: {type: tmpfs, device: ${device}}
`
}

dataTest(
  'a service stays with its volume, waits for that node when pinned, and reports a move',
  async (t) => {
    await using swarm = new TestSwarm(2, 131)
    const [manager, worker] = [swarm.node(0), swarm.node(1)]
    await swarm.start()
    await swarm.form(1)
    await swarm.loadImage()
    const ok = (...args: readonly string[]): Promise<string> => skeinOk(manager, ...args)
    const update = (...flags: readonly string[]) => ok('service', 'update', '-d', ...flags, 's_db')
    const setAvailability = (node: string, value: string) =>
      ok('node', 'update', '--availability', value, node)
    const untilTask = (pattern: RegExp): Promise<boolean> =>
      until(`a task matching ${pattern}`, async () => {
        const format = '{{.Node}} {{.CurrentState}} {{.Error}}'
        const filter = ['--filter', 'desired-state=running', '--no-trunc', '--format', format]
        return pattern.test((await docker(manager, 'service', 'ps', ...filter, 's_db')).stdout)
      })
    const untilStarts = (count: number): Promise<boolean> =>
      until(`start number ${count} on the volume`, async () => {
        return (
          (await skein(manager, 'exec', 's_db.1', 'cat', '/data/starts')).stdout ===
          'x\n'.repeat(count)
        )
      })
    const file = join(swarm.directory, 'stack.yml')
    writeFileSync(file, stackFile('one'))
    await setAvailability('n1', 'pause')
    const deployed = await skein(manager, 'stack', 'deploy', '-d', '-c', file, 's')
    t.regex(deployed.stderr, /^service s_db keeps volume s_data .* skein\.volumes=pin /m)
    t.notRegex(deployed.stderr, /s_scratch keeps/)
    const created = await docker(
      manager,
      ...['service', 'create', '-d', '--name', 'idle', '--mount', 'src=idle,dst=/idle'],
      ...['--constraint', 'node.hostname==none', IMAGE],
    )
    t.regex(created.stderr, /skein\.volumes=pin/)
    await ok('service', 'rm', 'idle')
    await swarm.untilRunning(manager, 2)
    await untilStarts(1)
    await setAvailability('n1', 'active')

    writeFileSync(file, stackFile('two'))
    const rejected = await skein(manager, 'stack', 'deploy', '-d', '-c', file, 's')
    t.regex(rejected.stderr, /volume s_memory exists with other options .* on n2/)
    await update('--env-add', 'A=1', '--label-add', 'skein.volumes=pin')
    await untilStarts(2)

    await setAvailability(worker.options.name, 'drain')
    await untilTask(/Pending .*waiting for node n2, which has volume s_data .* is drained/)
    t.regex(await ok('status'), /s_db 0\/1: waiting for node n2.*\n.*skein explain s_db/)
    await update('--label-rm', 'skein.volumes')
    await untilTask(/^n1 Running .*different volume; the old data is on node n2 \(volume s_data\)/)
    await swarm.untilRunning(manager, 2)
    t.regex(
      (await skein(manager, 'service', 'ps', 's_db')).stderr,
      /^s_db\.1 started on a .* node n2/,
    )
    await update('--label-add', 'skein.volumes=pin')
    const status = await ok('status')
    t.regex(status, /s_db moved: started on a different volume; the old data is on node n2/)
    // The volume options of `s_scratch` are encrypted, and they specify an in-memory volume.
    t.notRegex(status, /s_scratch/)

    await setAvailability(worker.options.name, 'active')
    await ok('service', 'scale', '-d', 's_db=0')
    t.regex(status, /to move back, scale to 0 and accept with --node n2;/)
    await ok('service', 'accept-volumes', '--node', 'n2', 's_db')
    await ok('service', 'scale', '-d', 's_db=1')
    await untilStarts(3)
    await untilTask(/^n2 Running [^"]*$/)
    t.notRegex(await ok('status'), /moved/)
  },
)
