/**
 * Tests a swarm and the docker CLI against the registry from Debian's `docker-registry` package.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { SKEIN, run, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { CommandResult, Daemon } from '../../scripts/daemon-process.ts'
import { findFilesContaining } from '../harness/disk-search.ts'
import { PASSWORD, USER, startRegistry } from '../harness/registry.ts'
import { TestSwarm } from '../harness/swarm.ts'

const HOST = '127.97.0.9:5000'
const IMAGE = `${HOST}/shop/hello:1`
const ONLINE = { env: { SKEIN_OFFLINE: 'false' } }

testRequiring('docker', 'docker-registry').serial(
  'docker pushes to a registry, another node pulls, and a service runs from it (long)',
  async (t) => {
    const directory = mkdtempSync(join(tmpdir(), 'skein-registry-'))
    t.teardown(() => rmSync(directory, { recursive: true }))
    await using _registry = await startRegistry(join(directory, 'registry'), HOST)
    await using swarm = new TestSwarm(3, 97)
    const [first, second, worker] = [swarm.node(0), swarm.node(1), swarm.node(2)]
    await swarm.start()
    await swarm.form(2)
    const configFlags = ['--config', join(directory, 'docker')]
    const docker = (daemon: Daemon, ...args: string[]): Promise<CommandResult> =>
      run('docker', [...configFlags, '--host', `unix://${daemon.socket}`, ...args])
    const ok = async (daemon: Daemon, ...args: string[]): Promise<string> => {
      const { code, stdout, stderr } = await docker(daemon, ...args)
      t.is(code, 0, `docker ${args.join(' ')}\n${stdout}${stderr}`)
      return stdout
    }

    const output = join(directory, 'hello.tar')
    await makeDemoImage({ output, tag: IMAGE })
    await ok(first, 'load', '--input', output)
    const anonymous = await docker(first, 'push', IMAGE)
    t.is(anonymous.code, 1)
    t.regex(anonymous.stderr, /denied access.*; log in with: skein login 127\.97\.0\.9:5000/)
    const login = ['login', '--username', USER, HOST, '--password']
    t.is((await docker(first, ...login, 'guess')).code, 1)
    t.regex(await ok(first, ...login, PASSWORD), /Login Succeeded/)
    t.regex(await ok(first, 'push', IMAGE), /: Pushed\n[^]*1: digest: sha256:\w{64} size: \d+/)
    t.regex(await ok(first, 'push', IMAGE), /: Layer already exists\n/)
    await ok(first, 'rmi', IMAGE)

    t.regex(
      await ok(second, 'pull', IMAGE),
      /^1: Pulling from shop\/hello\n[^]*: Pull complete\n[^]*Status: Downloaded newer image for /,
    )
    const imageEvents = (daemon: Daemon, action: string): Promise<string> =>
      ok(daemon, 'events', `--until=${Date.now() / 1000}`, `--filter=event=${action}`)
    t.true((await imageEvents(first, 'push')).includes(`${IMAGE} (name=${HOST}/shop/hello)`))
    t.true((await imageEvents(second, 'pull')).includes(`${IMAGE} (name=${HOST}/shop/hello)`))
    t.regex((await docker(first, 'pull', `${HOST}/shop/none`)).stderr, /does not have this image/)
    // The first manager and the worker have no credentials, so they fetch the image from the second
    // manager.
    await ok(first, 'service', 'create', '--detach', '--mode', 'global', '--name', 'web', IMAGE)
    await swarm.untilRunning(first, 3)
    t.regex(await imageEvents(worker, 'pull'), /image pull 127\.97\.0\.9:5000\/shop\/hello/)
    t.regex(await skeinOk(worker, 'image', 'ls'), /127\.97\.0\.9:5000\/shop\/hello +1 /)
    const pull = ['--host', `unix://${worker.socket}`, 'image', 'pull', IMAGE]
    const pulled = await run(SKEIN, pull, { env: { DOCKER_CONFIG: join(directory, 'nobody') } })
    t.regex(pulled.stderr, /denied access/)
  },
)

/** The password in plaintext, and in base64 at each possible alignment. */
const PASSWORD_ENCODINGS = [
  PASSWORD,
  ...[0, 1, 2].map((start) => btoa(PASSWORD.slice(start, start + 48))),
]

testRequiring('docker', 'docker-registry').serial(
  "a worker pulls with the service's credentials, even when it boots alone",
  async (t) => {
    const directory = mkdtempSync(join(tmpdir(), 'skein-registry-'))
    t.teardown(() => rmSync(directory, { recursive: true }))
    await using swarm = new TestSwarm(2, 97, [ONLINE, ONLINE])
    const [manager, worker] = [swarm.node(0), swarm.node(1)]
    await swarm.start()
    await swarm.form(1)
    const env = { DOCKER_CONFIG: join(directory, 'docker') }
    const ok = async (command: string, ...args: string[]): Promise<string> => {
      const host = ['--host', `unix://${manager.socket}`]
      const { code, stdout, stderr } = await run(command, [...host, ...args], { env })
      t.is(code, 0, `${args.join(' ')}\n${stdout}${stderr}`)
      return stdout + stderr
    }
    const serviceFlags = ['--detach', '--name', 'web', '--constraint', 'node.role==worker']
    let pinned = ''
    {
      await using _registry = await startRegistry(join(directory, 'registry'), HOST)
      const output = join(directory, 'hello.tar')
      await makeDemoImage({ output, tag: IMAGE })
      await ok('docker', 'load', '--input', output)
      await ok('docker', 'login', '--username', USER, '--password', PASSWORD, HOST)
      const pushed = await ok('docker', 'push', IMAGE)
      pinned = `${IMAGE}@${/sha256:\w{64}/.exec(pushed.slice(pushed.indexOf('digest: ')))?.[0]}`
      await ok('docker', 'rmi', IMAGE)

      t.regex(await ok(SKEIN, 'service', 'create', ...serviceFlags, IMAGE), /--with-registry-auth/)
      await until('a task to be denied access', async () => {
        const errors = (await swarm.tasks(manager)).map((task) => task.Status.Err ?? '')
        return errors.some((error) => error.includes('denied access'))
      })
      await ok(SKEIN, 'service', 'update', '--detach', '--with-registry-auth', 'web')
      await swarm.untilRunning(manager, 1)
      const commands = ['service inspect web', 'service ps web', 'audit'].map((line) =>
        line.split(' '),
      )
      for (const args of commands) {
        const text = await ok(SKEIN, ...args)
        t.false(PASSWORD_ENCODINGS.some((encoding) => text.includes(encoding)))
      }
      const filesWithPassword = (root: string) =>
        PASSWORD_ENCODINGS.flatMap((encoding) => findFilesContaining(encoding, root))
      t.deepEqual(filesWithPassword(swarm.directory), [])
      t.is(filesWithPassword(env.DOCKER_CONFIG).length, 1, 'only the client may store the password')
      await ok('docker', 'service', 'rm', 'web')
      await until('all tasks to be removed', async () => (await swarm.tasks(manager)).length === 0)
      for (const node of [manager, worker])
        await skeinOk(node, 'image', 'prune', '--all', '--force')
      t.notRegex(await skeinOk(worker, 'image', 'ls'), /hello/)
    }

    await ok('docker', 'service', 'create', ...serviceFlags, '--with-registry-auth', pinned)
    await until('a task that waits for the registry', async () => {
      const [task] = await swarm.tasks(manager)
      return task?.Status.State === 'preparing'
    })
    await Promise.all(swarm.daemons.map((daemon) => swarm.cutPower(daemon)))
    await using _registry = await startRegistry(join(directory, 'registry'), HOST)
    await worker.start()
    const isRunning = () => Promise.resolve(swarm.containerPids([worker]).length > 0)
    await until('the container to start on the isolated worker', isRunning)
  },
)
