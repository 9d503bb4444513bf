/** A swarm of the manager `n1` and workers, whose services log each start to their volume. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm, type DaemonSettings } from './swarm.ts'

export const SCRIPT = `trap exit TERM; echo start >>/data/log; sleep 86400 & wait`

export class VolumeSwarm extends TestSwarm {
  constructor(subnet: number, settings: readonly DaemonSettings[] = [], size = 2) {
    super(size, subnet, settings)
  }

  async prepare(): Promise<void> {
    await this.start()
    await this.form(1)
    await this.loadImage()
  }

  ok(...args: readonly string[]): Promise<string> {
    return skeinOk(this.node(0), ...args)
  }

  async untilOutput(pattern: RegExp, ...args: readonly string[]): Promise<void> {
    await until(`${args.join(' ')} to show ${pattern}`, async () => {
      return pattern.test((await skein(this.node(0), ...args)).stdout)
    })
  }

  /** Creates a service that mounts the volume of its own name, while `otherNode` is paused. */
  async createService(name: string, otherNode: string, ...flags: string[]): Promise<void> {
    await this.setAvailability(otherNode, 'pause')
    const options = ['-d', '--name', name, '--mount', `src=${name},dst=/data`, ...flags]
    await this.ok('service', 'create', ...options, IMAGE, 'sh', '-c', SCRIPT)
    await this.untilOutput(/^start\n$/, 'exec', `${name}.1`, 'cat', '/data/log')
    await this.setAvailability(otherNode, 'active')
  }

  setAvailability(node: string, value: string): Promise<string> {
    return this.ok('node', 'update', '--availability', value, node)
  }

  async applyPolicy(mode: 'enforce' | 'warn', rule = 'limits'): Promise<void> {
    const file = join(this.directory, 'policy.yml')
    writeFileSync(file, `admission:\n  ${rule}: ${mode}\n`)
    await this.ok('policy', 'apply', file)
  }

  async runningIds(): Promise<string[]> {
    const tasks = await this.tasks(this.node(0))
    return tasks.flatMap(({ ID, Status }) => (Status.State === 'running' ? ID : [])).toSorted()
  }
}
