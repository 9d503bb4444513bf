/**
 * Tests `skein stack` against an API server. The translation of stack files is tested in
 * `compose/`.
 */
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { ApiFixture } from '../api/testing/fixture.ts'
import type { Command } from './parser/command.ts'
import { deploy, list, remove, services, tasks } from './commands/stack.ts'
import { ApiClient } from './client/connection.ts'
import { parseArguments } from './parser/parse-arguments.ts'
import { manager } from './testing/skein.ts'

interface StackFixture {
  readonly fixture: ApiFixture
  readonly exitCodes: readonly number[]
  /** Runs a command in this process and returns its output. */
  readonly run: (command: Command, ...args: readonly string[]) => Promise<string>
  /** Writes `stack.yml` and resolves to its path. */
  readonly write: (text: string) => Promise<string>
}

async function setUp(t: ExecutionContext): Promise<StackFixture> {
  const fixture = await manager()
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
  const { run, write, exitCodes } = await setUp(t)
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
  t.regex(stopped, /Operation continuing in background\.\nUse `skein stack ps shop` to check/)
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
