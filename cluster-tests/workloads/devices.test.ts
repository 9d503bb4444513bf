/** A service reads from a serial sensor, played by a pseudo-terminal, that only one node has. */
import { mkdirSync, mkdtempSync, readlinkSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { Terminal } from '../../src/runtime/operations/terminal.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const containerTest = testRequiring('root', 'mounts', 'busybox').serial

/** Like many real programs, it opens the device once and keeps running after the device is gone. */
const READER = `trap exit TERM; exec 3<>/dev/sensor
while read value <&3; do echo "read $value"; echo "ack $value" >&3; done; sleep 999 & wait`

/** Like udev, creates the link's directory with the device, and removes it with the device. */
class Sensor implements Disposable {
  readonly root = mkdtempSync(join(tmpdir(), 'skein-dev-'))
  readonly path = join(this.root, 'serial/by-path/pci-0000:00:14.0-usb-0:1:1.0-port0')
  #terminal: Terminal | undefined
  #received = ''

  plugIn(): void {
    this.#terminal = Terminal.open({ rows: 24, columns: 80 })
    this.#terminal.output.on('data', (chunk) => (this.#received += String(chunk)))
    mkdirSync(dirname(this.path), { recursive: true })
    symlinkSync(readlinkSync(`/proc/self/fd/${this.#terminal.descriptor}`), this.path)
  }

  unplug(): void {
    this.#terminal?.output.destroy()
    rmSync(join(this.root, 'serial'), { recursive: true, force: true })
  }

  /** Resolves once a task has read the value. */
  async send(value: string): Promise<void> {
    this.#terminal?.input.write(`${value}\n`)
    const isRead = () => Promise.resolve(this.#received.includes(`ack ${value}`))
    await until(`a task to read ${value}`, isRead, 60_000)
  }

  [Symbol.dispose](): void {
    this.unplug()
    rmSync(this.root, { recursive: true })
  }
}

function stackFile(device: string): string {
  const deploy = { restart_policy: { condition: 'none', delay: '0s' } }
  const devices = [{ source: device, target: '/dev/sensor' }]
  const entrypoint = ['sh', '-c', READER.replaceAll('$', '$$$$')]
  // `runc` also means an ordinary container on a node that uses crun.
  const reader = { image: IMAGE, entrypoint, devices, deploy, runtime: 'runc' }
  return JSON.stringify({ services: { reader } })
}

containerTest('a service follows a device that is unplugged and plugged in again', async (t) => {
  using sensor = new Sensor()
  const hide = `mount -t tmpfs tmpfs "$0" && exec "$@"`
  const wrapper = ['unshare', '--mount', 'sh', '-c', hide, sensor.root]
  await using swarm = new TestSwarm(2, 135, [{ wrapper }])
  const [manager, worker] = [swarm.node(0), swarm.node(1)]
  await swarm.start()
  await swarm.form(1)
  await swarm.tolerateSlowStarts()
  await swarm.loadImage()
  const untilListed = (text: string): Promise<boolean> =>
    until(text, async () => {
      const format = '{{.Node}} {{.Error}}'
      const lines = await skeinOk(
        manager,
        'service',
        'ps',
        '--no-trunc',
        '--format',
        format,
        's_reader',
      )
      return lines.replaceAll('"', '').includes(text)
    })

  const file = join(swarm.directory, 'stack.json')
  writeFileSync(file, stackFile(sensor.path))
  const deployed = await skein(manager, 'stack', 'deploy', '--detach', '-c', file, 's')
  t.true(deployed.stderr.includes(`s_reader will get the device ${sensor.path}`), deployed.stderr)
  await untilListed(`no suitable node (device ${sensor.path} not found on 2 nodes)`)
  const explanation = (await skein(manager, 'explain', 's_reader')).stdout
  t.regex(explanation, /has no device/)
  t.regex(explanation, /plug in the device/i)

  sensor.plugIn()
  await sensor.send('21.5')
  sensor.unplug()
  await untilListed(`n2 waiting for device ${sensor.path}`)
  await untilListed(`n2 device ${sensor.path} was unplugged`)
  sensor.plugIn()
  await sensor.send('21.6')
  t.regex(await skeinOk(manager, 'service', 'logs', '--raw', 's_reader'), /read 21\.5\nread 21\.6/)

  // The worker works without a manager, and notices a replug that happened while its daemon was down.
  await manager.kill()
  await worker.kill()
  sensor.unplug()
  sensor.plugIn()
  await worker.start()
  await sensor.send('21.7')
  await manager.start()
  await untilListed(`n2 device ${sensor.path} was plugged in again or replaced`)
})
