/** Compares the events that commands cause: their order, actions and attributes, and the filters. */
import { until } from '../../scripts/daemon-process.ts'
import { send } from '../../src/api/testing/client.ts'
import type { DockerEvent } from '../../src/api/system/event-json.ts'
import { IMAGE } from '../harness/swarm.ts'
import { comparison } from './comparison.ts'
import type { Engine } from './engine.ts'
import { HOST_ADDRESS } from './machine.ts'
import { openSession, readSession } from './sessions.ts'

const compare = comparison('events')

/** Records the events of one step after another. */
class EventRecorder {
  readonly #engine: Engine
  readonly startTime = now()
  #count = 0

  constructor(engine: Engine) {
    this.#engine = engine
  }

  /** Returns the events since the recorder was created. */
  async read(filters: object = {}): Promise<readonly DockerEvent[]> {
    const query = `since=${this.startTime}&until=${now()}`
    const path = `/v1.41/events?${query}&filters=${encodeURIComponent(JSON.stringify(filters))}`
    const { text } = await send(this.#engine.socket, { path })
    return text.split('\n').flatMap((line) => (line ? [JSON.parse(line) as DockerEvent] : []))
  }

  /** Records the new events under `label`, once they include the action `last`. */
  async record(label: string, last?: string): Promise<void> {
    const events = await until(`the event "${last}" of ${label}`, async () => {
      const added = (await this.read()).slice(this.#count)
      return (last === undefined || added.some(({ Action }) => Action === last)) && added
    })
    this.#count += events.length
    this.#engine.record(label, events.map(eventText))
  }

  /** Runs `docker COMMAND` in a shell, and records its events. */
  async run(command: string, last?: string): Promise<void> {
    await this.#engine.shell(`docker ${command}`)
    await this.record(command, last)
  }

  /** Like `run`, for a command whose events are not of interest. */
  async skip(command: string): Promise<void> {
    const { code, stderr } = await this.#engine.shell(`docker ${command}`)
    if (code !== 0) throw new Error(`docker ${command}: ${stderr}`)
    this.#count = (await this.read()).length
  }

  /** Sends a request and records its events. This is much faster than the CLI. */
  async request(line: string, body?: object, last?: string): Promise<void> {
    const [method = '', path = ''] = line.split(' ')
    await this.#engine.request(method, path, body)
    await this.record(line, last)
  }
}

/** Rounds up, so that the time is later than any event so far. */
function now(): string {
  return ((Date.now() + 1) / 1000).toFixed(3)
}

/** `execDuration` is left out, because it depends on timing and dockerd 20.10 lacks it. */
function eventText({ Type, Action, Actor, scope, status, id, from }: DockerEvent): string {
  const { execDuration: _duration, ...attributes } = Actor.Attributes
  const pairs = Object.entries(attributes).map(([name, value]) => `${name}=${value}`)
  const legacy = [status === Action && 'status', id === Actor.ID && 'id', from].filter(Boolean)
  return `${scope} ${Type} ${Action} ${Actor.ID} (${pairs.toSorted().join(' ')}) ${legacy.join()}`
    .replace(/reclaimed=[1-9]\d*/, 'reclaimed=<bytes>')
    .replace(/execID=\w+/, 'execID=<id>')
    .trim()
}

/** Opens a terminal session and types ctrl-x. The docker CLI would not pass a detach key on. */
async function detachFrom(engine: Engine, path: string, body?: object): Promise<void> {
  const session = await openSession(engine, path, body)
  session.connection?.write('\x18')
  await readSession(session)
}

compare(
  'a container reports its life cycle, networks and volumes',
  async (engine) => {
    const events = new EventRecorder(engine)
    await events.request('POST /networks/create', { Name: 'net', Labels: { a: 'b' } })
    await events.run(`run -d --name web -l tier=front -v data:/data:ro ${IMAGE}`)
    await events.request('POST /containers/web/pause', undefined, 'pause')
    await events.request('POST /containers/web/unpause', undefined, 'unpause')
    await events.request('GET /containers/web/top')
    await events.request('POST /containers/web/rename?name=site')
    await events.request('POST /containers/site/update', { RestartPolicy: { Name: 'no' } })
    await events.request('POST /networks/net/connect', { Container: 'site' })
    await events.request('POST /networks/net/disconnect', { Container: 'site' })
    await events.request('POST /containers/site/kill?signal=WINCH')
    await events.request('POST /containers/site/restart')
    await events.request('POST /containers/site/stop')
    await events.request('POST /containers/site/stop')
    await events.request('POST /networks/net/connect', { Container: 'site' })
    await events.request('POST /networks/net/disconnect', { Container: 'site' })
    await events.request('POST /containers/site/restart')
    await events.request('POST /containers/site/kill', undefined, 'unmount')
    await events.request('POST /containers/site/start')
    await engine.request('POST', '/containers/site/pause')
    await events.record('pause again', 'pause')
    await events.request('POST /containers/site/stop?t=5')
    await events.request('POST /containers/site/start')
    await events.request('DELETE /containers/site?force=1')
    await events.request('DELETE /volumes/data')
    await events.request('POST /networks/prune')
    await events.request('POST /volumes/prune')
    const filters = [
      { container: ['si'], event: ['kill'] },
      { image: [IMAGE.replace(/:.*/, '')], event: ['create', 'destroy'] },
      { image: ['other'] },
      { volume: ['data'], event: ['create', 'mount'] },
      { network: ['net'], event: ['create', 'destroy'] },
      { label: ['tier=front', 'exitCode=137'] },
      { type: ['volume', 'network'], event: ['prune'], scope: ['local'] },
      { scope: ['swarm'] },
      { daemon: ['node1'] },
    ]
    for (const filter of filters) {
      engine.record(JSON.stringify(filter), (await events.read(filter)).map(eventText))
    }
    await engine.checkRequest('GET', '/events?since=5&until=2')
    await engine.checkRequest('GET', '/events?since=1&until=2')
  },
  {
    'POST /networks/net/disconnect': {
      reason: 'dockerd reports the same disconnection twice.',
      skein: ['local network disconnect <id> (container=<id> name=net type=bridge)'],
    },
  },
)

compare(
  'a container reports how it ends',
  async (engine) => {
    const events = new EventRecorder(engine)
    await events.run(`run --rm --name brief -v /data ${IMAGE} sh -c 'exit 3'`, 'destroy')
    await events.run(`run --rm --name missing ${IMAGE} no-such-program`, 'destroy')
    await events.run(`run --rm --name alone --network none ${IMAGE} true`, 'destroy')
    await events.skip(`run -d --name stubborn ${IMAGE} sleep 1000`)
    await events.request('POST /containers/stubborn/stop?t=0')
    await engine.ok('run', '-d', '--name', 'again', '--restart', 'on-failure:1', IMAGE, 'false')
    await until('both runs to end', async () => {
      return (await events.read({ type: ['network'], event: ['disconnect'] })).length === 6
    })
    await events.record('a restart policy')
    await events.request('POST /containers/prune?filters={"label":["none"]}')
  },
  {
    [`run --rm --name alone --network none ${IMAGE} true`]: {
      reason: 'The ID of the network `none` is its name, as in `network ls`.',
      skein: /create.*attach.*network connect none .*start.*die.*network disconnect none .*destroy/,
    },
  },
)

compare(
  'exec, attach, health checks and copying are reported',
  async (engine) => {
    const events = new EventRecorder(engine)
    await events.skip(`run -dit --name web ${IMAGE} sh`)
    await events.run(`exec web sh -c 'exit 3'`, 'exec_die')
    await events.run('exec -d web true', 'exec_die')
    await events.run('exec web no-such-program')
    await events.request('POST /containers/web/resize?h=10&w=20')
    await events.run('cp web:/etc/passwd passwd')
    await events.run('cp passwd web:/copy')
    await events.request('GET /containers/web/export')
    await detachFrom(engine, '/containers/web/attach?stream=1&stdin=1&stdout=1&detachKeys=ctrl-x')
    await events.record('detaching from a container', 'detach')
    const shell = {
      Cmd: ['sh'],
      Tty: true,
      AttachStdin: true,
      AttachStdout: true,
      DetachKeys: 'ctrl-x',
    }
    const { body } = await engine.request('POST', '/containers/web/exec', shell)
    await detachFrom(engine, `/exec/${(body as { Id: string }).Id}/start`, { Tty: true })
    const detached = await events.read({ event: ['exec_detach'] })
    engine.record('detaching from an exec', detached.map(eventText))

    const check = ['--health-cmd', 'rm /ok || ! touch /ok', '--health-interval', '100ms']
    await engine.ok('run', '-d', '--name', 'flaky', ...check, '--health-retries', '1', IMAGE)
    const read = (...event: string[]) => events.read({ container: ['flaky'], event })
    await until('two health changes', async () => (await read('health_status')).length >= 2)
    const checks = await read('exec_create', 'exec_start', 'exec_die', 'health_status')
    engine.record('health checks', checks.slice(0, 8).map(eventText))
    const [healthy] = await read('health_status: healthy')
    engine.record('a filter on one health status', healthy?.Action)
  },
  {
    'detaching from an exec': {
      reason: 'Docker documents the event `exec_detach`, but dockerd 20.10 does not send it.',
      skein: [
        `local container exec_detach <id> (execID=<id> image=${IMAGE} name=web) status,id,${IMAGE}`,
      ],
    },
  },
)

compare(
  'images report how they are created, named and removed',
  async (engine) => {
    const events = new EventRecorder(engine)
    await events.skip(`run -d --name web -l tier=front ${IMAGE}`)
    await events.request(`POST /images/${IMAGE}/tag?repo=other&tag=1`)
    await events.run('save -o image.tar other:1')
    await events.request('DELETE /images/other:1')
    await events.run('load -i image.tar')
    await events.request('POST /commit?container=web&repo=saved&tag=1&comment=hi', {}, 'commit')
    await events.request('POST /images/saved:1/tag?repo=saved&tag=2')
    await events.run('rmi -f $(docker images -q saved:1)')
    await events.skip('export -o files.tar web')
    await events.run('import files.tar imported:1')
    await events.request('DELETE /images/imported:1')
    await events.run('import files.tar')
    await events.request('POST /images/prune')
    await events.request('POST /build/prune')
    engine.record('an image filter', (await events.read({ image: ['other'] })).map(eventText))
  },
  {
    'POST /commit?container=web&repo=saved&tag=1&comment=hi': {
      reason:
        'The container resumes as soon as its files have been read, and current Docker also reports `create` for the image.',
      skein:
        /container pause.*container unpause.*image create.*image tag.*name=saved:1.*container commit <id> \(comment=hi image=hello:1 imageID=sha256:<id> imageRef=saved:1 /,
    },
  },
)

compare(
  'a service’s containers report the same events',
  async (engine) => {
    await engine.ok('swarm', 'init', '--advertise-addr', HOST_ADDRESS)
    const events = new EventRecorder(engine)
    const flags = ['--detach', '--no-resolve-image', '--mount', 'source=data,target=/data']
    await engine.ok('service', 'create', '--name', 'web', ...flags, IMAGE)
    const waitFor = (event: string): Promise<DockerEvent> =>
      until(event, async () => (await events.read({ type: ['container'], event: [event] }))[0])
    const { Actor } = await waitFor('start')
    await engine.request('GET', `/containers/${Actor.ID}/top`)
    await engine.request('DELETE', '/services/web')
    await waitFor('destroy')
    const found = await events.read({ type: ['container', 'volume'] })
    // In Skein, the container has its task's ID.
    const lines = found.map((event) => eventText(event).replaceAll(Actor.ID, '<container>'))
    const masked = lines.map((line) => line.replaceAll(/(task\.id=|web\.1\.)[^ )]+/g, '$1<task>'))
    engine.record(
      'events',
      masked.map((line) => line.replaceAll(/@sha256:\w+/g, '')),
    )
    engine.record('image', Actor.Attributes['image'])
  },
  {
    image: {
      reason: 'Skein pins an image to its digest even if it did not come from a registry.',
      skein: `${IMAGE}@sha256:<id>`,
    },
  },
)
