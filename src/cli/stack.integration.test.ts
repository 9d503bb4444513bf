/**
 * Tests `skein stack` against an API server. The translation of stack files is tested in
 * `compose/`.
 */
import { once } from 'node:events'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { createServer, request as httpRequest } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { ApiFixture } from '../api/testing/fixture.ts'
import { at } from '../base/assert.ts'
import { newIdentifier } from '../base/identifiers.ts'
import type { Command } from './parser/command.ts'
import { deploy, list, remove, services, tasks } from './commands/stack.ts'
import { ApiClient } from '../client/connection.ts'
import { parseArguments } from './parser/parse-arguments.ts'
import { manager, runSkein } from './testing/skein.ts'

interface StackFixture {
  readonly fixture: ApiFixture
  readonly exitCodes: readonly number[]
  /** Runs a command in this process and returns its output. */
  readonly run: (command: Command, ...args: readonly string[]) => Promise<string>
  /** Writes `stack.yml` and resolves to its path. */
  readonly write: (text: string) => Promise<string>
}

async function setUp(t: ExecutionContext, format?: number): Promise<StackFixture> {
  const fixture = await manager({}, format)
  const directory = await mkdtemp(join(tmpdir(), 'skein-stack-'))
  t.teardown(async () => {
    await fixture.close()
    await rm(directory, { recursive: true })
  })
  const path = join(directory, 'stack.yml')
  const exitCodes: number[] = []
  return {
    exitCodes,
    fixture,
    async run(command, ...args) {
      const printed: string[] = []
      const write = (text: string): void => void printed.push(text)
      let nowMs = Date.now()
      const context = {
        client: new ApiClient(`unix://${fixture.socketPath}`, 'test'),
        console: { isTerminal: false, columns: 80, write, writeError: write },
        environment: {},
        // Every clock reading advances by a minute, so that timeouts expire quickly.
        now: () => (nowMs += 60_000),
        // Simulate Ctrl-C when the command would otherwise wait forever.
        interruption: () =>
          args.includes('--timeout=0') ? AbortSignal.abort() : new AbortController().signal,
      }
      exitCodes.push(await command.run(context, parseArguments(command, args)))
      return printed.join('')
    },
    async write(text) {
      await writeFile(path, text)
      return path
    },
  }
}

const SHOP = `
services:
  web:
    image: web:1
    depends_on: [db]
    networks: [front]
    configs: [site]
  db:
    image: web:1
    secrets: [key]
networks:
  front:
configs:
  site:
    content: one
secrets:
  key:
    content: hidden
`

test('a stack is deployed, listed, updated and removed as a whole', async (t) => {
  const { run, write, fixture } = await setUp(t)
  const { store } = fixture.swarm
  const path = await write(SHOP)
  const output = await run(deploy, '-c', path, 'shop')
  const created = output.match(/^(?:Creating|Waiting).*$/gm)
  t.deepEqual(created, [
    'Creating network shop_default',
    'Creating network shop_front',
    'Creating secret shop_key',
    'Creating config shop_site',
    'Creating service shop_db',
    'Creating service shop_web',
  ])
  t.regex(output, /overall progress: 2 out of 2 tasks\n[^]*verify: Stack shop converged\n$/)
  t.regex(await run(list), /^NAME +SERVICES\nshop +2\n$/)
  t.regex(await run(services, 'shop'), /\n\w{12} +shop_db +replicated +1\/1 +web:1 *\n/)
  t.regex(await run(tasks, 'shop'), /\n\w{12} +shop_db\.1 +web:1 /)

  const before = store.list('tasks').map((task) => task.id)
  t.regex(await run(deploy, '-c', path, 'shop'), /^Updating service shop_db \(id: \w{25}\)$/m)
  t.deepEqual(
    store.list('tasks').map((task) => task.id),
    before,
    'unchanged services should keep their tasks',
  )

  await write(SHOP.replace(/  web:[^]*?  db:/, '  db:'))
  t.regex(await run(deploy, '-d', '--prune', '-c', path, 'shop'), /^Removing service shop_web$/m)

  t.regex(
    await run(remove, 'shop'),
    /^Removing service shop_db\n[^]*Removing network shop_front\n$/,
  )
  t.deepEqual([...store.list('networks'), ...store.list('secrets'), ...store.list('configs')], [])
  t.is(await run(remove, 'shop'), 'Nothing found in stack: shop\n')
  await t.throwsAsync(run(tasks, 'shop'), { message: 'nothing found in stack: shop' })
})

test('an invalid stack file is reported with its line number and changes nothing', async (t) => {
  const { run, write, fixture } = await setUp(t)
  const { store } = fixture.swarm
  const expectDeployError = async (text: string, message: RegExp): Promise<void> => {
    const path = await write(text)
    await t.throwsAsync(run(deploy, '-c', path, 'shop'), { message })
  }
  await expectDeployError(
    SHOP.replace('[site]', '[side]'),
    /stack\.yml:7: services\.web\.configs\[0\]: .*"side"/,
  )
  await expectDeployError(
    `${SHOP}  other:\n    external: true\n`.replace('[key]', '[other]'),
    /"other"/,
  )
  await expectDeployError(
    SHOP.replace('front:\n', 'front: {external: true}\n'),
    /network create front/,
  )
  await expectDeployError(
    SHOP.replace('web:1', 'web:1\n    replicas: 2'),
    /:5: services\.web\.replicas: /,
  )
  t.deepEqual([...store.list('networks'), ...store.list('services')], [])

  await run(deploy, '-d', '-c', await write(SHOP), 'shop')
  await expectDeployError(
    SHOP.replace('content: one', 'content: two'),
    /:14: configs\.site: .*another name/,
  )
  await expectDeployError(
    SHOP.replace('content: hidden', 'content: new'),
    /:17: secrets\.key: .*another name/,
  )
})

test('if a dependency never becomes ready, its dependent service is deployed after a timeout', async (t) => {
  // In format 4, the client's clock times the waits.
  const { run, write, exitCodes } = await setUp(t, 4)
  const unschedulable = 'deploy: {placement: {constraints: [node.id==x]}}'
  const path = await write(SHOP.replace('secrets: [key]', unschedulable))
  const output = await run(deploy, '--quiet', '-c', path, 'shop')
  t.regex(output, /^Waiting for service shop_db: shop_web depends on it$/m)
  t.regex(output, /^Service shop_db is not ready after 120 s \(.+\); continuing with shop_web\./m)
  t.regex(
    output,
    /Creating service shop_web\n[^]*no task has started in the last 300s\.\nshop_db: 0 out of 1 tasks: .+\n/,
  )
  const stopped = await run(deploy, '--timeout=0', '-c', path, 'shop')
  t.regex(
    stopped,
    /Operation continuing in background \(.*\)\.\nUse `skein stack ps shop` to check/,
  )
  t.deepEqual(exitCodes, [1, 0])
  t.regex(await run(services, 'shop'), /shop_db +replicated +0\/1[^]*shop_web +replicated +1\/1/)
})

test('`--resolve-image never` does not pin the images of new or changed services', async (t) => {
  const { fixture, run, write } = await setUp(t)
  const deployImage = async (image: string, mode: string): Promise<string> => {
    const path = await write(`services:\n  web:\n    image: ${image}\n`)
    await run(deploy, '--detach', '--resolve-image', mode, '-c', path, 'shop')
    return fixture.swarm.store.list('services')[0]?.spec.TaskTemplate.ContainerSpec.Image ?? ''
  }
  for (const image of ['app:1', 'app:2', 'app:3']) fixture.images.add(image)
  t.is(await deployImage('app:1', 'never'), 'app:1')
  t.is(await deployImage('app:2', 'never'), 'app:2')
  t.regex(await deployImage('app:3', 'changed'), /^app:3@sha256:/)
})

/** Deploys a stack that must be rejected, and returns the error's lines without the file's path. */
async function problemsOf({ run, write, fixture }: StackFixture, text: string): Promise<string[]> {
  const path = await write(text)
  const { index } = fixture.swarm.store
  const message = await run(deploy, '-d', '--prune', '-c', path, 'shop').then(
    () => 'the stack was deployed',
    (error: Error) => error.message,
  )
  const lines = message.replaceAll(`${path}:`, '').split('\n')
  return fixture.swarm.store.index === index ? lines : [...lines, 'the store has changed']
}

function assertLines(t: ExecutionContext, lines: readonly string[], patterns: RegExp[]): void {
  t.is(lines.length, patterns.length, lines.join('\n'))
  for (const [index, pattern] of patterns.entries()) t.regex(lines[index] ?? '', pattern)
}

test('all problems of a stack are reported together, and nothing is changed', async (t) => {
  const stack = await setUp(t)
  const { run, write } = stack
  await run(deploy, '-d', '-c', await write('services: {a: {image: a, ports: ["81:80"]}}'), 'other')
  const first = 'services: {old: {image: a}, mode: {image: a}}\nsecrets: {key: {content: one}}'
  await run(deploy, '-d', '-c', await write(first), 'shop')
  const text = `services:
  fine: {image: a, ports: ["80:80"], networks: [one], secrets: [fresh], configs: [big]}
  twice: {image: "a:", ports: ["80:80"], networks: [two, gone], secrets: [gone]}
  taken: {image: a, ports: ["81:80"], volumes: ["data:/data"], deploy: {placement: {constraints: [x]}}}
  mode: {image: a, deploy: {mode: global}}
  typo: {image: a, networks: [tree]}
volumes:
  data: {driver: glusterfs}
networks:
  one: {ipam: {config: [{subnet: 172.30.0.0/16}]}}
  two: {ipam: {config: [{subnet: 172.30.1.0/24}]}}
  gone: {external: true}
secrets:
  key: {content: two}
  fresh: {content: one}
  gone: {external: true}
  unused: {external: true}
  lost: {file: lost.txt}
configs:
  big: {content: ${'x'.repeat(1_024_000)}}
`
  assertLines(t, await problemsOf(stack, text), [
    /^18: secrets\.lost\.file: .*lost\.txt: no such file/,
    /^6: services\.typo\.networks\.tree: the network "tree" is not defined/,
    /^12: networks\.gone: network "gone" not found/,
    /^16: secrets\.gone: secret "gone" not found.*skein secret create gone/,
    /^11: networks\.two: .*172\.30\.1\.0\/24 overlaps with 172\.30\.0\.0\/16/,
    /^14: secrets\.key: .*content cannot be changed/,
    /^20: configs\.big: .*must be below 1000 KiB/,
    /^5: services\.mode: .*mode change is not allowed; .*skein service rm shop_mode$/,
    /^4: services\.taken: .*constraint/,
    /^4: services\.taken: .*volume driver "glusterfs" is not supported/,
    /^4: services\.taken: .*port '81' is already in use by service 'other_a' \(\w+\)/,
    /^3: services\.twice: .*"a:" is not a valid repository\/tag/,
    /^3: services\.twice: .*port '80' is already in use by service 'shop_fine' as an ingress/,
    /^Nothing was deployed\.$/,
  ])
})

test('ports can move between the services of a stack in any direction', async (t) => {
  const { run, write, fixture } = await setUp(t)
  const deployPorts = async (ports: Readonly<Record<string, number[]>>): Promise<string> => {
    const entries = Object.entries(ports).map(([name, numbers]) => {
      return [
        name,
        {
          image: 'web:1',
          ports: numbers.map((port) => `${port === 83 ? '127.0.0.1:' : ''}${port}:80`),
        },
      ] as const
    })
    const path = await write(JSON.stringify({ services: Object.fromEntries(entries) }))
    const output = await run(deploy, '-d', '--prune', '-c', path, 'shop')
    const published = fixture.swarm.store.list('services').map(({ spec }) => {
      return [spec.Name.slice(5), spec.EndpointSpec?.Ports?.map((port) => port.PublishedPort) ?? []]
    })
    t.deepEqual(Object.fromEntries(published), ports)
    return output
  }
  await deployPorts({ a: [81], b: [82], c: [83, 84] })
  const swapped = await deployPorts({ a: [82, 83], b: [81, 84], c: [] })
  t.deepEqual(swapped.match(/^Releasing.*/gm), [
    'Releasing port 82/tcp from service shop_b',
    'Releasing port 83/tcp from service shop_c',
    'Releasing port 84/tcp from service shop_c',
  ])
  t.notRegex(await deployPorts({ b: [], renamed: [81, 82, 83, 84] }), /Releasing/)
})

test('a change that an existing network, volume or config cannot take is reported', async (t) => {
  const stack = await setUp(t)
  const text = (network: string, volume = '', config = 'template_driver: golang'): string =>
    `services: {web: {image: "web:1", volumes: ["data:/data"]}}\nnetworks: {default: {${network}}}\n` +
    `volumes: {data: {${volume}}}\nconfigs: {site: {content: a, ${config}}}`
  const ipam = (subnet: string): string => `ipam: {config: [{subnet: ${subnet}}]}`
  const deployText = async (content: string): Promise<string> =>
    stack.run(deploy, '-d', '-c', await stack.write(content), 'shop')
  await deployText(text(`attachable: true, ${ipam('172.30.0.0/24')}`))
  const changed = `internal: true, driver_opts: {encrypted: ""}, ${ipam('172.31.0.0/24')}`
  const problems = await problemsOf(stack, text(changed, '', ''))
  assertLines(t, problems, [
    /^2: networks\.default: network shop_default already exists.*"name: shop_default-2"/,
    /^4: configs\.site: .*template_driver cannot be changed/,
    /^Nothing/,
  ])
  t.deepEqual(problems[0]?.match(/\S+ \(.*?\)/g), [
    'internal (false → true)',
    'attachable (true → false)',
    'encrypted (false → true)',
    'ipam.config[0].subnet (172.30.0.0/24 → 172.31.0.0/24)',
  ])
  const labelled = await deployText(text('attachable: true, labels: {a: b}', 'labels: {c: d}'))
  t.regex(labelled, /^Network shop_default already exists, .*not changed: a \(unset → b\)$/m)
  t.regex(labelled, /volume shop_data already exists, .*not changed: c \(unset → d\)$/m)
  t.regex(await deployText(text(`name: shop_default-2, ${changed}`)), /Creating network/)
})

test('a redeploy keeps the current scale unless the file specifies one', async (t) => {
  const { run, write, fixture } = await setUp(t)
  const replicasAfter = async (settings: string): Promise<number | undefined> => {
    await run(deploy, '-d', '-c', await write(`services: {web: {image: a, ${settings}}}`), 'shop')
    return fixture.swarm.store.list('services')[0]?.spec.Mode?.Replicated?.Replicas
  }
  t.is(await replicasAfter(''), 1)
  t.is(await replicasAfter('deploy: {replicas: 3}'), 3)
  t.is(await replicasAfter('hostname: changed'), 3)
  t.is(await replicasAfter('scale: 0'), 0)
  t.is(await replicasAfter(''), 0)
})

test('a redeploy runs a job again only if it has changed or failed', async (t) => {
  const { run, write, fixture } = await setUp(t)
  const { store, proposer } = fixture.swarm
  const deployJob = async (value: string): Promise<string> => {
    const job = `{image: "web:1", environment: {A: ${value}}, deploy: {mode: replicated-job}}`
    return run(deploy, '-d', '-c', await write(`services: {job: ${job}}`), 'shop')
  }
  const iteration = (): number => store.list('services')[0]?.jobStatus?.iteration ?? 0
  const endTask = async (state: 'complete' | 'failed'): Promise<void> => {
    const { id: serviceId, spec, specVersion } = at(store.list('services'), 0)
    const object = {
      id: newIdentifier(fixture.swarm.random),
      serviceId,
      serviceName: spec.Name,
      spec: spec.TaskTemplate,
      specVersion,
      jobIteration: iteration(),
      slot: 1,
      nodeId: fixture.swarm.status().nodeId,
      desiredState: 'complete',
      status: { state, timestamp: '2026-01-01T00:00:00Z', message: '' },
      ports: [],
      attempt: 0,
    } as const
    await proposer.propose([{ type: 'create', table: 'tasks', object }])
  }
  await deployJob('a')
  const skipped =
    'Job shop_job is unchanged. To run it again: skein service update --force shop_job\n'
  t.is(await deployJob('a'), skipped, 'a job that has not finished is left alone')
  await endTask('failed')
  await endTask('complete')
  t.deepEqual([await deployJob('a'), iteration()], [skipped, 0])
  await deployJob('b')
  t.is(iteration(), 1)
  await endTask('failed')
  await deployJob('b')
  t.is(iteration(), 2)
})

test('a stack is deployed with a warning if the daemon cannot validate it', async (t) => {
  const { fixture, write } = await setUp(t)
  const paths: string[] = []
  // Release 0.2.0 answers 404 for every path that it does not know.
  const server = createServer((request, response) => {
    const { method, url: path = '', headers } = request
    if (method !== 'GET') paths.push(path.replace(/^\/v[\d.]+/, ''))
    if (path.includes('/skein/')) {
      request.resume()
      response.writeHead(404).end('{"message":"page not found"}')
      return
    }
    const options = { socketPath: fixture.socketPath, method, path, headers }
    request.pipe(
      httpRequest({ ...options, agent: false }, (reply) => {
        reply.pipe(response.writeHead(reply.statusCode ?? 500, reply.headers))
      }),
    )
  })
  const socket = `${fixture.socketPath}.old`
  await once(server.listen(socket), 'listening')
  t.teardown(() => void server.close())
  const path = await write('services: {web: {image: "web:1"}}')
  const args = ['--host', `unix://${socket}`, 'stack', 'deploy', '-d', '-c', path, 'shop']
  const { exitCode, err } = await runSkein({ args })
  t.is(exitCode, 0)
  t.regex(err, /^This daemon is too old to validate the whole stack/)
  t.deepEqual(paths, ['/skein/validate', '/networks/create', '/services/create'])
})

test('only a deployment that runs a job warns that it does not wait for canaries', async (t) => {
  const { run, write } = await setUp(t)
  const deployJob = async (command: string): Promise<string> => {
    const path = await write(`version: '3.9'
services:
  migrate: {image: 'web:1', command: ${command}, deploy: {mode: replicated-job}}
  till: {image: 'web:1', deploy: {labels: {skein.update.first: node.role==manager}}}
`)
    return await run(deploy, '--detach', '-c', path, 'shop')
  }
  t.notRegex(await deployJob('one'), /without waiting/)
  t.notRegex(await deployJob('one'), /without waiting/)
  t.regex(await deployJob('two'), /job shop_migrate runs everywhere without waiting/)
})
