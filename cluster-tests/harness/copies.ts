/**
 * A service whose containers record when they run. Each appends the machine's uptime to its own file
 * in a directory that all simulated hosts share. The writer is a background process in its own
 * session, and the container ignores SIGTERM, so only killing the whole container silences it.
 */
import { mkdirSync, readFileSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { IMAGE, type TestSwarm } from './swarm.ts'

const WRITER = 'while read now _ </proc/uptime; do echo $now >>/copies/$COPY; sleep 0.05; done'

/** One run of a container. Times are seconds since the machine booted. */
export interface Copy {
  readonly slot: number
  readonly hostname: string
  readonly taskId: string
  readonly first: number
  readonly last: number
}

/** Reads the clock that the containers use. */
export function uptime(): number {
  return Number.parseFloat(readFileSync('/proc/uptime', 'utf8'))
}

export class Copies {
  /** The shell command of the service. */
  static readonly script = `setsid sh -c '${WRITER}' & wait`
  /** The flags that the script needs. */
  readonly flags: readonly string[]
  readonly #directory: string

  constructor(directory: string) {
    mkdirSync(directory)
    this.#directory = directory
    this.flags = [
      ...['--mount', `type=bind,source=${directory},target=/copies`, '--stop-grace-period', '1s'],
      ...['--env', 'COPY={{.Task.Slot}}.{{.Node.Hostname}}.{{.Task.ID}}'],
    ]
  }

  /** Creates the service through the first daemon. `flags` must include its contract. */
  static async create(swarm: TestSwarm, name: string, flags: readonly string[]): Promise<Copies> {
    const copies = new Copies(join(swarm.directory, `copies-${name}`))
    await skeinOk(
      swarm.node(0),
      ...['service', 'create', '--detach', '--name', name, '--no-healthcheck', ...flags],
      ...[...copies.flags, '--restart-delay', '0s', '--entrypoint', 'sh'],
      ...[IMAGE, '-c', Copies.script],
    )
    return copies
  }

  /** Returns every copy that has ever run, in the order in which they started. */
  all(): Copy[] {
    const copies = readdirSync(this.#directory).flatMap((name) => {
      const [slot, hostname = '', taskId = ''] = name.split('.')
      const times = readFileSync(join(this.#directory, name), 'utf8').split('\n').slice(0, -1)
      const [first, last] = [Number(times[0]), Number(times.at(-1))]
      return times.length === 0 ? [] : [{ slot: Number(slot), hostname, taskId, first, last }]
    })
    return copies.toSorted((a, b) => a.first - b.first)
  }

  /** Waits until `count` copies on these nodes have written a timestamp after this call. */
  untilRunningOn(daemons: readonly Daemon[], count = 1): Promise<Copy[]> {
    const names = daemons.map(({ options }) => options.name)
    const since = uptime()
    return until(`${count} running on ${names.join(', ')}`, () => {
      const running = this.all().filter(
        (copy) => names.includes(copy.hostname) && copy.last > since,
      )
      return Promise.resolve(running.length >= count && running)
    })
  }

  /** Returns the time between each copy and the next in its slot. An overlap is negative. */
  gaps(): { readonly from: Copy; readonly to: Copy; readonly seconds: number }[] {
    return [...Map.groupBy(this.all(), ({ slot }) => slot).values()].flatMap((copies) =>
      copies.flatMap((from, index) => {
        const to = copies[index + 1]
        return to === undefined ? [] : [{ from, to, seconds: to.first - from.last }]
      }),
    )
  }

  overlaps(): ReturnType<Copies['gaps']> {
    return this.gaps().filter(({ seconds }) => seconds <= 0)
  }
}
