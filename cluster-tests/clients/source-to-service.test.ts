/** Takes `examples/build` from its source folder to a running service, with each client. */
import { randomBytes } from 'node:crypto'
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { fakeDocker } from '../../src/features/builds/cli/testing/fake-docker.ts'
import { buildTar, dockerArchive } from '../../src/image/testing/image-fixtures.ts'
import { ROOT, SKEIN, api, run, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { CommandResult } from '../../scripts/daemon-process.ts'
import { fetchText } from '../harness/http.ts'
import { installFakeSsh } from '../harness/ssh.ts'
import { TestSwarm } from '../harness/swarm.ts'

const PREREQUISITES = ['root', 'busybox', 'buildah'] as const
const PORT = 8000
const REPLICAS = 2

/** A swarm with the demo image, and a copy of the example. */
class Project extends TestSwarm {
  readonly source = join(this.directory, 'greeter')
  readonly stackFile = join(this.source, 'compose.yaml')

  async setUp(): Promise<void> {
    cpSync(join(ROOT, 'examples/build'), this.source, { recursive: true })
    installFakeSsh(join(this.directory, 'bin'), this.node(0))
    await this.start()
    await this.form(1)
    await this.loadImage()
  }

  edit(file: string, before: string, after: string): void {
    const path = join(this.source, file)
    writeFileSync(path, readFileSync(path, 'utf8').replace(before, after))
  }

  /** Runs `skein stack deploy --build` as on a laptop. */
  deploy(): Promise<CommandResult> {
    return this.overSsh(['stack', 'deploy', '--build', '--compose-file', this.stackFile, 'greeter'])
  }

  overSsh(
    args: readonly string[],
    variables: Readonly<Record<string, string>> = {},
  ): Promise<CommandResult> {
    const env = { ...variables, PATH: `${this.directory}/bin:${process.env['PATH'] ?? ''}` }
    return run(SKEIN, ['--host', 'ssh://ship', ...args], { env })
  }

  /** Runs one of Docker's clients. @throws if it fails */
  async client(program: string, ...args: readonly string[]): Promise<void> {
    const env = { DOCKER_HOST: `unix://${this.node(0).socket}`, DOCKER_BUILDKIT: '0' }
    const { code, stdout, stderr } = await run(program, args, { env })
    if (code !== 0)
      throw new Error(`${program} ${args.join(' ')}: exit ${code}\n${stdout}${stderr}`)
  }

  answer(greeting: string): Promise<string> {
    return until(`the greeting "${greeting}"`, async () => {
      const text = await fetchText(this.node(0).host, PORT)
      return text.startsWith(greeting) && text
    })
  }

  async taskIds(): Promise<string[]> {
    return (await this.untilRunning(this.node(0), REPLICAS)).map(({ ID }) => ID).toSorted()
  }
}

testRequiring(...PREREQUISITES).serial(
  'stack deploy --build over SSH restarts a service only if its source has changed',
  async (t) => {
    await using project = new Project(1, 171)
    await project.setUp()
    const deployed = await project.deploy()
    t.is(deployed.code, 0, deployed.stdout + deployed.stderr)
    t.regex(await project.answer('Hello'), /^Hello from version 1 on \w+$/)
    const first = await project.taskIds()

    writeFileSync(join(project.source, 'notes.txt'), '.dockerignore excludes this file')
    t.like(await project.deploy(), { code: 0 })
    t.deepEqual(await project.taskIds(), first)

    project.edit('greeter.sh', 'Hello', 'Ahoy')
    t.like(await project.deploy(), { code: 0 })
    t.regex(await fetchText(project.node(0).host, PORT), /^Ahoy from version 1 /)
  },
)

testRequiring('root').serial("only the changed chunks of Docker's image are sent", async (t) => {
  await using project = new Project(1, 171)
  installFakeSsh(join(project.directory, 'bin'), project.node(0))
  await project.start()
  writeFileSync(join(project.directory, 'Dockerfile'), 'FROM scratch')
  const files = ['a', 'b'].map((path) => ({ path, content: randomBytes(1_000_000) }))
  const build = async (content: string): Promise<string> => {
    const layers = [files.slice(0, 1), [{ path: 'text', content }, ...files.slice(1)]]
    const archive = dockerArchive(
      [],
      layers.map((entries) => buildTar(entries)),
    )
    writeFileSync(join(project.directory, 'docker.tar'), archive)
    const args = ['build', '--builder=docker', '--tag=app', project.directory]
    const { code, stdout, stderr } = await project.overSsh(args, fakeDocker(project.directory))
    t.is(code, 0, stderr)
    return stdout
  }
  t.regex(await build('one'), /the swarm lacks: 2(\.\d+)?MB$/m)
  t.regex(await build('another'), /the swarm lacks: \d(\.\d+)?kB$/m)
})

testRequiring(...PREREQUISITES).serial(
  'a stack is built for two platforms without emulation, and other nodes run it (long)',
  async (t) => {
    await using project = new Project(2, 171)
    await project.setUp()
    const node = project.node(0)
    // Nothing runs the foreign variant, so its base image can have this machine's BusyBox.
    const base = join(project.directory, 'base.Dockerfile')
    writeFileSync(
      base,
      'FROM --platform=$BUILDPLATFORM hello:1 AS native\nFROM scratch\nCOPY --from=native / /\n',
    )
    const platforms = 'linux/amd64,linux/arm64'
    await skeinOk(
      node,
      'build',
      '-t',
      'base:1',
      '--platform',
      platforms,
      '-f',
      base,
      project.source,
    )
    project.edit(
      'compose.yaml',
      'args:',
      `platforms: [${platforms}]\n      args:\n        BASE: base:1`,
    )

    const deployed = await project.deploy()
    t.is(deployed.code, 0, deployed.stdout + deployed.stderr)
    t.like(await api(node.socket, 'GET', '/distribution/greeter:1/json'), {
      Platforms: [{ architecture: 'amd64' }, { architecture: 'arm64' }],
    })
    t.is(new Set((await project.running(node)).map(({ NodeID }) => NodeID)).size, 2)
    await project.answer('Hello')
    const first = await project.taskIds()
    t.like(await project.deploy(), { code: 0 })
    t.deepEqual(await project.taskIds(), first)
  },
)

testRequiring(...PREREQUISITES).serial(
  'a failed build leaves the stack running (long)',
  async (t) => {
    await using project = new Project(1, 171)
    await project.setUp()
    t.like(await project.deploy(), { code: 0 })
    const first = await project.taskIds()

    project.edit('greeter.sh', "'Hello'", "'Ahoy")
    const failed = await project.deploy()
    t.is(failed.code, 1)
    t.regex(failed.stdout, /syntax error: unterminated quoted string/)
    t.regex(failed.stderr, /Failed to build web\. Nothing was deployed\.\n$/)
    t.deepEqual(await project.taskIds(), first)
  },
)

testRequiring(...PREREQUISITES, 'docker').serial(
  'docker build and docker stack deploy run the example (long)',
  async (t) => {
    await using project = new Project(1, 171)
    await project.setUp()
    for (const greeting of ['Hello', 'Ahoy']) {
      project.edit('greeter.sh', 'Hello', greeting)
      await project.client('docker', 'build', '--tag', 'greeter:1', project.source)
      await project.client(
        'docker',
        'stack',
        'deploy',
        '--detach',
        '-c',
        project.stackFile,
        'greeter',
      )
      t.regex(await project.answer(greeting), / from version dev /)
    }
  },
)

testRequiring(...PREREQUISITES, 'compose-2').serial(
  'docker-compose up --build runs the example (long)',
  async (t) => {
    await using project = new Project(1, 171)
    await project.setUp()
    // Outside a swarm, only one container can publish the port.
    const up = ['-f', project.stackFile, 'up', '--build', '--detach', '--scale', 'web=1']
    for (const greeting of ['Hello', 'Ahoy']) {
      project.edit('greeter.sh', 'Hello', greeting)
      await project.client('docker-compose', ...up)
      t.regex(await project.answer(greeting), / from version 1 /)
    }
  },
)
