/**
 * Tests the client side of builds: what is sent to the daemon, and what is made of its answers. The
 * daemon here records its requests and builds nothing. `cluster-tests/` has real builds.
 */
import { execFile, execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { chmodSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { statSync, symlinkSync, truncateSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { createServer, request as httpRequest } from 'node:http'
import type { IncomingMessage, ServerResponse } from 'node:http'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { promisify } from 'node:util'
import { gzipSync } from 'node:zlib'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { ApiFixture } from '../../../api/testing/fixture.ts'
import { testRequiring } from '../../../base/testing/needs.ts'
import { WITHOUT_DOCKER } from '../../../base/testing/without-docker.ts'
import { ApiClient } from '../../../client/connection.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { fakeDocker } from './testing/fake-docker.ts'
import { run } from '../../../cli/run.ts'
import { manager } from '../../../cli/testing/skein.ts'
import { directoryContext, streamContext, type BuildContext } from './build-context.ts'
import { IgnoreRules } from '../../../compose/ignore-rules.ts'

type Files = Readonly<Record<string, string | Uint8Array>>

function folder(t: ExecutionContext, files: Files): string {
  const directory = mkdtempSync(join(tmpdir(), 'skein-build-'))
  t.teardown(() => rmSync(directory, { recursive: true }))
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(dirname(join(directory, name)), { recursive: true })
    writeFileSync(join(directory, name), content)
  }
  return directory
}

function tar(input: Uint8Array, ...args: readonly string[]): string {
  const isGzip = input[0] === 0x1f
  const options = ['--numeric-owner', '--quoting-style=escape', ...(isGzip ? ['-z'] : [])]
  return execFileSync('tar', [...args, ...options], { input, encoding: 'utf8' })
}

function names(archive: Uint8Array): string[] {
  return tar(archive, '-t').trimEnd().split('\n').toSorted()
}

function pack({ archive }: BuildContext): Promise<Buffer> {
  return buffer(Readable.from(archive))
}

interface Build {
  readonly query: URLSearchParams
  readonly headers: IncomingMessage['headers']
  readonly archive: Buffer
}

/** A manager's API, with a stand-in for `POST /build`. */
class TestDaemon {
  readonly builds: Build[] = []
  readonly interruption = new AbortController()
  readonly socket: string
  readonly fixture: ApiFixture
  /** If set, it handles the builds instead. */
  respond: ((request: IncomingMessage, response: ServerResponse) => void) | undefined
  /** The architectures of further nodes to list. */
  otherNodes: readonly string[] = []
  /** The digest of each image that has been built, by ID. */
  readonly #digests = new Map<string, string>()

  private constructor(socket: string, fixture: ApiFixture) {
    this.socket = socket
    this.fixture = fixture
  }

  static async start(t: ExecutionContext): Promise<TestDaemon> {
    const daemon = new TestDaemon(join(folder(t, {}), 'api.sock'), await manager())
    const server = createServer((request, response) => void daemon.#handle(request, response))
    await once(server.listen(daemon.socket), 'listening')
    t.teardown(async () => {
      server.close().closeAllConnections()
      await daemon.fixture.close()
    })
    return daemon
  }

  /** Runs the CLI in this process. */
  async skein(args: readonly string[], environment: Readonly<Record<string, string>> = {}) {
    const printed = { out: '', err: '' }
    const exitCode = await run(['-H', `unix://${this.socket}`, ...args], {
      console: {
        isTerminal: false,
        columns: 80,
        write: (text) => void (printed.out += text),
        writeError: (text) => void (printed.err += text),
      },
      environment: { HOME: dirname(this.socket), ...WITHOUT_DOCKER, ...environment },
      now: () => Date.now(),
      interruption: () => this.interruption.signal,
    })
    return { exitCode, ...printed }
  }

  /** Answers every build with these messages, without reading its context. */
  answer(...messages: readonly object[]): void {
    this.respond = (_request, response) =>
      response.end(messages.map((message) => `${JSON.stringify(message)}\r\n`).join(''))
  }

  /** The image of each service. */
  images(): Record<string, string> {
    const specs = this.fixture.swarm.store.list('services').map(({ spec }) => spec)
    return Object.fromEntries(
      specs.map((spec) => [spec.Name, spec.TaskTemplate.ContainerSpec.Image]),
    )
  }

  async #nodes(): Promise<object[]> {
    const [own] = await new SwarmApi(new ApiClient(this.fixture.socketPath, 'test')).nodes()
    return ['x86_64', ...this.otherNodes].map((Architecture) => ({
      ...own,
      Description: { ...own?.Description, Platform: { OS: 'linux', Architecture } },
    }))
  }

  async #handle(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { method, headers, url: path = '' } = request
    const { pathname, searchParams: query } = new URL(path, 'http://skein')
    const digest = this.#digests.get(decodeURIComponent(pathname.split('/')[3] ?? ''))
    if (digest !== undefined) response.end(JSON.stringify({ RepoDigests: [`image@${digest}`] }))
    else if (pathname.endsWith('/nodes')) response.end(JSON.stringify(await this.#nodes()))
    else if (pathname.endsWith('/packs/check')) response.end('{}')
    else if (!pathname.endsWith('/build')) {
      const options = { socketPath: this.fixture.socketPath, method, path, headers }
      request.pipe(
        httpRequest({ ...options, agent: false }, (reply) =>
          reply.pipe(response.writeHead(reply.statusCode ?? 0, reply.headers)),
        ),
      )
    } else if (this.respond === undefined) {
      const archive = await buffer(request)
      this.builds.push({ query, headers, archive })
      const id = `sha256:${createHash('sha256').update(archive).digest('hex')}`
      for (const tag of query.getAll('t')) this.fixture.images.add(tag, id)
      this.#digests.set(id, id)
      response.end(`{"stream":"STEP 1/1\\n"}\n{"aux":{"ID":"${id}"}}\n`)
    } else this.respond(request, response)
  }
}

/** Each case has the rules, the paths that they exclude, and the paths that they keep. */
const RULE_CASES: readonly (readonly [string, string, string])[] = [
  ['temp', 'temp temp/a', 'a/temp temporary'],
  ['/temp/\n./a/../b', 'temp temp/a b', 'a'],
  ['*.log', 'a.log .log a.log/b', 'a/b.log alog'],
  ['*/t?mp', 'a/temp a/tümp/b', 'temp a/b/temp'],
  ['**/*.o', 'a.o a/b/c.o', 'a.out'],
  ['a/**/z', 'a/z a/b/c/z', 'az a/bz'],
  ['a/**', 'a/b a/b/c', 'a'],
  ['**.bak', 'a.bak a/b.bak', 'bak'],
  ['[a-c]1\n[^a-y]2', 'b1 z2', 'd1 b2'],
  ['a+(b)$\n\\[x]\n\\!y', 'a+(b)$ [x] !y', 'aab x y'],
  ['#a\n  #b  \n\nc', '#b c', '#a C'],
  ['*.md\n! README*.md\nREADME-secret.md', 'a.md README-secret.md', 'README.md'],
  ['!a/keep\na', 'a/keep', 'b'],
  ['*\n!a/keep', 'a a/b', 'a/keep a/keep/c'],
  ['.\n/', '', 'a .a'],
]

test('.dockerignore patterns are anchored, and the last matching line decides', (t) => {
  for (const [text, excluded, kept] of RULE_CASES) {
    const rules = IgnoreRules.parse(text, '.dockerignore')
    const paths = `${excluded} ${kept}`.trim().split(' ')
    t.is(paths.filter((path) => rules.excludes(path)).join(' '), excluded, text)
  }
  for (const pattern of ['[a', '!', 'a\\', '[z-a]']) {
    const message = /^\.dockerignore:2: invalid pattern/
    t.throws(() => IgnoreRules.parse(`a\n${pattern}`, '.dockerignore'), { message })
  }
})

test('an excluded directory is read only if an exception could match something in it', (t) => {
  const isRead = (text: string): boolean => IgnoreRules.parse(text, '').mayIncludeBelow('vendor')
  for (const text of ['vendor', 'vendor\n!*.md', 'vendor\n!lib/**', '!vendor/a\nvendor']) {
    t.false(isRead(text), text)
  }
  for (const text of ['vendor\n!vendor/a', '*\n!**/*.go', '*\n!v*/a']) t.true(isRead(text), text)
})

function trickyFolder(t: ExecutionContext): string {
  const rules = [
    ...['node_modules', '!node_modules/kept/index.js', '**/*.log', '!important.log', '/docs/*.md'],
    ...['# comment', '  *.tmp  ', 'cache/**', 'Dockerfile', '.dockerignore', 'na?ve', '[xy].txt'],
  ]
  const paths = [
    ...['Dockerfile', 'a.log', 'important.log', 'b.tmp', 'naïve', 'x.txt', 'z.txt', '# comment'],
    ...['node_modules/a/index.js', 'node_modules/kept/index.js', 'node_modules/kept/other.js'],
    ...['lib/node_modules/a.js', 'lib/important.log', 'lib/c.tmp', 'docs/a.md', 'docs/deep/b.md'],
    ...['cache/a/b', `lib/${'long'.repeat(40)}`, 'two words'],
  ]
  const directory = folder(t, {
    ...Object.fromEntries(paths.map((path) => [path, 'FROM scratch\n'])),
    '.dockerignore': `\uFEFF${rules.join('\r\n')}`,
  })
  writeFileSync(Buffer.from(`${directory}/caf\u00E9`, 'latin1'), '')
  symlinkSync('/etc', join(directory, 'outside'))
  symlinkSync('missing', join(directory, 'dangling'))
  chmodSync(join(directory, 'z.txt'), 0o751)
  return directory
}

test('the context keeps links and modes, belongs to root and has the Dockerfile', async (t) => {
  const archive = await pack(directoryContext(trickyFolder(t)))
  t.deepEqual(names(archive), [
    ...['# comment', '.dockerignore', 'Dockerfile', 'cache/', String.raw`caf\351`, 'dangling'],
    ...['docs/', 'docs/deep/', 'docs/deep/b.md', 'important.log', 'lib/', 'lib/c.tmp'],
    ...[`lib/${'long'.repeat(40)}`, 'lib/node_modules/', 'lib/node_modules/a.js', 'node_modules/'],
    ...['node_modules/kept/', 'node_modules/kept/index.js', 'outside', 'two words', 'z.txt'],
  ])
  const listing = tar(archive, '-tv')
  t.regex(listing, /^-rwxr-x--x 0\/0 +13 .* z\.txt$/m)
  t.regex(listing, /^l.* outside -> \/etc$/m)
})

testRequiring('docker')('the docker CLI sends the same files', async (t) => {
  const daemon = await TestDaemon.start(t)
  const directory = trickyFolder(t)
  const env = { PATH: process.env['PATH'], HOME: dirname(daemon.socket), DOCKER_BUILDKIT: '0' }
  await promisify(execFile)('docker', ['-H', `unix://${daemon.socket}`, 'build', directory], {
    env,
  })
  await daemon.skein(['build', directory])
  // Docker leaves out the excluded parents of a file that an exception brings back.
  const [theirs, ours] = daemon.builds.map(({ archive }) =>
    names(archive).filter((name) => !/^node_modules.*\/$/.test(name)),
  )
  t.is(theirs?.length, 19)
  t.deepEqual(ours, theirs)
})

test('a Dockerfile from elsewhere, or with its own rules, is added as a hidden file', async (t) => {
  const directory = folder(t, {
    'app/.dockerignore': 'a',
    'app/a': '',
    'app/b': '',
    'app/own': 'FROM own',
    'app/own.dockerignore': 'b\nown*',
    outer: 'FROM outer',
  })
  const app = join(directory, 'app')
  symlinkSync('../outer', join(app, 'Dockerfile'))
  for (const [file, content, kept] of [
    [join(directory, 'outer'), 'FROM outer', 'b'],
    [undefined, 'FROM outer', 'b'],
    [Buffer.from('FROM inline'), 'FROM inline', 'b'],
    [join(app, 'own'), 'FROM own', 'a'],
  ] as const) {
    const context = directoryContext(app, file)
    const { dockerfile = '' } = context
    const archive = await pack(context)
    t.is(tar(archive, '-xO', dockerfile), content)
    t.is(tar(archive, '-xO', '.dockerignore'), `.dockerignore\n${dockerfile}\n`)
    t.deepEqual(
      names(archive).filter((name) => name.length === 1),
      [kept],
    )
  }
})

test('standard input is passed on if it is an archive, and is the Dockerfile otherwise', async (t) => {
  const plain = await pack(directoryContext(folder(t, { Dockerfile: 'FROM scratch' })))
  for (const input of [plain, gzipSync(plain)]) {
    const context = await streamContext(
      Readable.from([input.subarray(0, 2), input.subarray(2)]),
      'x',
    )
    t.deepEqual([context.dockerfile, context.isCompressed], ['x', input !== plain])
    t.deepEqual(await pack(context), input)
  }
  for (const text of ['FROM a', `FROM a\n${'#'.repeat(1000)}`]) {
    const context = await streamContext(Readable.from([Buffer.from(text), Buffer.from('\n')]))
    t.is(tar(await pack(context), '-xO', context.dockerfile ?? ''), `${text}\n`)
  }
  await t.throwsAsync(streamContext(Readable.from([])), { message: /stdin is empty/ })
})

test('build sends its flags and the stored credentials, and reports the image ID', async (t) => {
  const daemon = await TestDaemon.start(t)
  const config = { auths: { 'a.test': { auth: 'YTpi' } }, credHelpers: { 'b.test': 'missing' } }
  const directory = folder(t, { 'ci/Buildfile': '', 'config.json': JSON.stringify(config) })
  const idFile = join(directory, 'id')
  const flags =
    `-q -t a:1 -t b:1 -f ${directory}/ci/Buildfile --build-arg A=x=y --build-arg B --build-arg C ` +
    '--label l=1 --target t --platform linux/amd64,linux/arm64 --no-cache --pull --network none ' +
    `--add-host db=10.0.0.1 --shm-size 1m --ulimit nofile=9 --iidfile ${idFile}`
  const environment = { B: 'b', DOCKER_CONFIG: directory }
  const { exitCode, out, err } = await daemon.skein(
    ['build', ...flags.split(' '), directory],
    environment,
  )
  t.is(exitCode, 0)
  t.regex(out, /^sha256:\w{64}\n$/)
  t.is(readFileSync(idFile, 'utf8'), out.trim())
  t.regex(err, /^WARNING: cannot read the credentials for b\.test: docker-credential-missing/)
  const [build] = daemon.builds
  t.is(
    decodeURIComponent(String(build?.query)),
    't=a:1&t=b:1&dockerfile=ci/Buildfile&buildargs={"A":"x=y","B":"b"}&labels={"l":"1"}&' +
      'platform=linux/amd64,linux/arm64&extrahosts=db:10.0.0.1&target=t&networkmode=none&' +
      'shmsize=1048576&ulimits=[{"Name":"nofile","Soft":9,"Hard":9}]&nocache=1&pull=1',
  )
  const credentials = Buffer.from(String(build?.headers['x-registry-config']), 'base64url')
  t.like(JSON.parse(credentials.toString()), { 'a.test': { serveraddress: 'a.test' } })
})

test('a failed build exits with 1, and its output cannot control the terminal', async (t) => {
  const daemon = await TestDaemon.start(t)
  const directory = folder(t, { Dockerfile: '', id: 'stale' })
  daemon.answer(
    { stream: '\u001B[31mred\u001B[0m\r50%\u0008' },
    { errorDetail: { message: 'no\u0007' } },
  )
  const loud = await daemon.skein(['build', '--iidfile', join(directory, 'id'), directory])
  t.like(loud, { exitCode: 1, err: 'no\\u0007\n' })
  t.true(loud.out.endsWith('\nred\n50%\\u0008\n'), loud.out)
  t.false(existsSync(join(directory, 'id')))
  const quiet = await daemon.skein(['build', '-q', directory])
  t.like(quiet, { exitCode: 1, out: '' })
  t.true(quiet.err.endsWith('\nred\n50%\\u0008\nno\\u0007\n'), quiet.err)
})

test('a device named by --iidfile is not removed, and a redirected stream is refused', async (t) => {
  const daemon = await TestDaemon.start(t)
  const directory = folder(t, { Dockerfile: '', id: 'kept' })
  const device = join(folder(t, {}), 'null')
  symlinkSync('/dev/null', device)
  t.like(await daemon.skein(['build', '--iidfile', device, directory]), { exitCode: 0 })
  t.true(statSync(device).isCharacterDevice())
  await using file = await open(join(directory, 'id'))
  const refused = await daemon.skein(['build', '--iidfile', `/dev/fd/${file.fd}`, directory])
  t.is(refused.exitCode, 1)
  t.regex(refused.err, /not a pipe or a terminal; specify a file name/)
  t.is(daemon.builds.length, 1)
})

test('a quiet build still prints the warnings of the daemon', async (t) => {
  const daemon = await TestDaemon.start(t)
  daemon.answer({ stream: 'STEP 1/1\n' }, { stream: '[Warning] odd\n' }, { aux: { ID: 'id' } })
  const result = await daemon.skein(['build', '-q', folder(t, { Dockerfile: '' })])
  t.deepEqual(result, { exitCode: 0, out: 'id\n', err: '[Warning] odd\n' })
})

test('a build that ends in the middle of the upload says why', async (t) => {
  const daemon = await TestDaemon.start(t)
  const directory = folder(t, { Dockerfile: '', large: '' })
  truncateSync(join(directory, 'large'), 2 ** 36)
  const failure = async (): Promise<string> => {
    const { exitCode, err } = await daemon.skein(['build', directory])
    return `${exitCode} ${err}`
  }
  daemon.respond = (_request, response) => response.writeHead(413).end('{"message":"too large"}')
  t.is(await failure(), '1 Error response from daemon: too large\n')
  daemon.answer({ error: 'disk full' })
  t.is(await failure(), '1 disk full\n')
  daemon.answer()
  t.regex(await failure(), /^1 The daemon ended the build without an image/)
  daemon.respond = (_request, response) => response.write('{}\n', () => response.destroy())
  t.regex(await failure(), /^1 (?:lost the connection|error during connect) to unix:/)
  daemon.respond = (request) => {
    truncateSync(join(directory, 'large'))
    request.resume()
  }
  t.regex(await failure(), /^1 cannot read .*large: the file shrank/)
})

test('Ctrl-C closes the connection, which cancels the build', async (t) => {
  const daemon = await TestDaemon.start(t)
  const closed = Promise.withResolvers<void>()
  daemon.respond = (request, response) => {
    response.once('close', closed.resolve).write('{"stream":"STEP 1/1"}\n')
    request.resume().once('end', () => daemon.interruption.abort())
  }
  const result = await daemon.skein(['build', folder(t, { Dockerfile: '' })])
  t.like(result, { exitCode: 130, err: 'The build was cancelled.\n' })
  await closed.promise
})

test('a mistake on the command line is reported before anything is sent', async (t) => {
  const daemon = await TestDaemon.start(t)
  const empty = folder(t, {})
  for (const [args, message] of [
    [[empty], /no file named Dockerfile/],
    [[join(empty, 'x')], /^build context .*x: no such file or directory/],
    [['-f', join(empty, 'x'), empty], /x: no such file or directory/],
    [
      ['https://git.test/a.git'],
      /URLs are not supported by the node's builder; pass --builder docker/,
    ],
    [['-f', '-', '-'], /stdin cannot supply both/],
    [['--build-arg', '=1', empty], /"--build-arg" flag: the name is missing/],
  ] as const) {
    t.regex((await daemon.skein(['build', ...args])).err, message)
  }
  t.deepEqual(daemon.builds, [])
})

function deploy(directory: string, ...flags: readonly string[]): string[] {
  return ['stack', 'deploy', '-d', '-c', join(directory, 'stack.yml'), ...flags, 'Shop']
}

test('stack deploy --build builds each distinct image once and deploys what it built', async (t) => {
  const daemon = await TestDaemon.start(t)
  const directory = folder(t, {
    'stack.yml': `
include: [api/stack.yml]
services:
  web: {build: ./web}
  worker: {build: {context: web/, tags: [worker:old], cache_from: [x]}, image: worker:1}
  tool:
    build: {dockerfile_inline: FROM inline, args: [A=1, B, C, D=1], target: t,
      shm_size: 2m, ulimits: {nofile: {soft: 8, hard: 9}}}
  db: {image: web:1}`,
    'site/more.yml':
      'services: {tool: {build: {args: {D: 2}, platforms: [linux/arm64], pull: yes}}}',
    '.env': 'B=b',
    'web/Dockerfile': 'FROM web',
    'api/stack.yml': 'services: {api: {build: {dockerfile: ci/Dockerfile}}}',
    'api/ci/Dockerfile': 'FROM api',
  })
  const args = deploy(
    directory,
    '--build',
    '-c',
    join(directory, 'site/more.yml'),
    '--resolve-image=never',
  )
  const { exitCode, out, err } = await daemon.skein(args)
  t.is(exitCode, 0, err)
  t.regex(err, /^Ignoring unsupported build options: cache_from \(worker\)\n/)
  t.regex(out, /^Building web, worker\n/m)
  const sent = daemon.builds.map(({ query, archive }) => [
    query.getAll('t').join(' '),
    tar(archive, '-xO', query.get('dockerfile') ?? ''),
  ])
  t.deepEqual(sent, [
    ['shop-api:latest', 'FROM api'],
    ['shop-web:latest worker:1 worker:old', 'FROM web'],
    ['shop-tool:latest', 'FROM inline'],
  ])
  t.like(Object.fromEntries(daemon.builds[2]?.query ?? []), {
    buildargs: '{"A":"1","B":"b","D":"2"}',
    platform: 'linux/arm64',
    target: 't',
    shmsize: '2097152',
    ulimits: '[{"Name":"nofile","Soft":8,"Hard":9}]',
    pull: '1',
  })
  const before = daemon.images()
  t.regex(before['Shop_web'] ?? '', /^shop-web:latest@sha256:/)

  writeFileSync(join(directory, 'api/ci/Dockerfile'), 'FROM api:2')
  await daemon.skein(args)
  const after = daemon.images()
  t.deepEqual(
    Object.keys(after)
      .filter((name) => after[name] !== before[name])
      .toSorted(),
    ['Shop_api', 'Shop_tool'],
  )
})

test('stack deploy --build deploys nothing if the stack is invalid or a build fails', async (t) => {
  const daemon = await TestDaemon.start(t)
  const directory = folder(t, { Dockerfile: '' })
  const failure = async (service: string): Promise<string> => {
    writeFileSync(
      join(directory, 'stack.yml'),
      `services:\n  a: {build: ., image: a}\n  b: ${service}`,
    )
    const { exitCode, err } = await daemon.skein(deploy(directory, '--build'))
    t.is(exitCode, 1)
    return err
  }
  for (const [service, message] of [
    ['{image: b, networks: [x]}', /:3: .*the network "x" is not defined/],
    ['{build: ./b}', /:3: services\.b\.build: build context .*b: no such file/],
    ['{build: "git@git.test:a.git"}', /:3: .*URLs are not supported/],
    [
      '{build: {dockerfle: x}}',
      /:3: .*build\.dockerfle: unknown option; did you mean "dockerfile"/,
    ],
    ['{build: {secrets: [key]}}', /:3: .*build\.secrets: not supported/],
    ['{build: {dockerfile: a, dockerfile_inline: b}}', /:3: .*conflicts with "dockerfile"/],
    ['{build: {target: t}, image: "a:latest"}', /:3: .*service a builds a different image/],
    ['{build: ., image: b@sha256:0}', /:3: .*cannot include a digest/],
  ] as const) {
    t.regex(await failure(service), message)
  }
  t.deepEqual(daemon.builds, [])
  daemon.answer({ error: 'exit status 2' })
  t.is(await failure('{image: web:1}'), 'exit status 2\nFailed to build a. Nothing was deployed.\n')
  t.deepEqual(daemon.images(), {})
  t.deepEqual(daemon.fixture.swarm.store.find('networks', 'name', 'Shop_default'), [])
})

test('without --build, any build option is accepted and a missing image is explained', async (t) => {
  const daemon = await TestDaemon.start(t)
  const stack = (service: string): string => folder(t, { 'stack.yml': `services: {a: ${service}}` })
  const named = await daemon.skein(
    deploy(stack('{image: web:1, build: {ssh: [default], later: 1}}')),
  )
  t.is(named.exitCode, 0)
  t.regex(named.err, /^Using the existing images for a\. Pass --build to build them first\.\n/)
  const { exitCode, err } = await daemon.skein(deploy(stack('{build: .}')))
  t.is(exitCode, 1)
  t.regex(err, /:1: services\.a\.build: this node has no image shop-a: pass --build to build it/)
})

function deployProject(directory: string, ...flags: readonly string[]): string[] {
  return ['deploy', '-d', '-f', join(directory, 'compose.yaml'), ...flags, 'shop']
}

test('deploy uses an available image if its sources are absent', async (t) => {
  const daemon = await TestDaemon.start(t)
  const attempt = (services: string) =>
    daemon.skein(deployProject(folder(t, { 'compose.yaml': `services: {${services}}` })))
  const found = await attempt(
    'a: {image: web:1, build: .}, b: {image: web:1, build: {context: b, ssh: [x]}}',
  )
  t.is(found.exitCode, 0)
  t.regex(found.err, /a\.build: .*Dockerfile does not exist, so the existing image is deployed/)
  for (const service of ['{image: other:1, build: .}', '{build: .}']) {
    const { err } = await attempt(`a: ${service}`)
    t.regex(err, /:1: .*Dockerfile does not exist, and the image is not available either/)
  }
})

test('deploy builds on the node if Docker cannot build, and says why', async (t) => {
  const daemon = await TestDaemon.start(t)
  const directory = folder(t, { Dockerfile: '', 'compose.yaml': 'services: {a: {build: .}}' })
  for (const [docker, reason] of [
    [undefined, 'Docker is not installed'],
    [{ failing: 'version' }, 'Docker is not available (docker version: it failed)'],
    [{ failing: 'buildx' }, "Docker's buildx plugin is not installed"],
    [{ components: ['Engine', 'skein'] }, 'the docker command points to a Skein node'],
    [{ components: ['Podman Engine'] }, 'the docker command points to an engine without BuildKit'],
  ] as const) {
    const environment = docker && fakeDocker(directory, docker)
    const { out } = await daemon.skein(deployProject(directory), environment)
    t.true(out.includes(`Using the node's builder, because ${reason}`), out)
    const { err } = await daemon.skein(deployProject(directory, '--builder=docker'), environment)
    t.true(err.startsWith(`Cannot build with Docker, because ${reason}`), err)
  }
  t.is(daemon.builds.length, 5)
  t.like(await daemon.skein(deployProject(directory, '--builder=x')), { exitCode: 125 })
})

test('build and stack deploy leave Docker alone by default, and build a base image first', async (t) => {
  const daemon = await TestDaemon.start(t)
  const directory = folder(t, {
    Dockerfile: 'FROM shop-b',
    'stack.yml': 'services: {a: {build: .}, b: {build: {dockerfile_inline: FROM scratch}}}',
  })
  for (const args of [deploy(directory, '--build'), ['build', directory]]) {
    t.notRegex((await daemon.skein(args, fakeDocker(directory))).out, /Using/)
  }
  t.false(existsSync(join(directory, 'docker.log')))
  t.deepEqual(
    daemon.builds.map(({ query }) => query.get('t')),
    ['shop-b:latest', 'shop-a:latest', null],
  )
})

test('Docker gets the options that need BuildKit, and the node never does', async (t) => {
  const daemon = await TestDaemon.start(t)
  const directory = folder(t, {
    'compose.yaml': 'include: [a/compose.yaml]',
    'a/Dockerfile': 'FROM scratch\nRUN --mount=type=secret,id=s true',
    'a/compose.yaml': `
secrets: {s: {environment: TOKEN}}
services:
  a:
    platform: \${PLATFORM:-linux/arm/v7}
    build: {secrets: [s], ssh: [default, k=key], additional_contexts: {x: x}, cache_from: [c]}`,
  })
  const docker = { ...fakeDocker(directory, { failing: 'buildx build' }), TOKEN: 'hidden' }
  const failure = async (environment: Readonly<Record<string, string>>): Promise<string> =>
    (await daemon.skein(deployProject(directory), environment)).err
  t.regex(await failure(docker), /exit status 1\nFailed to build a\. Nothing was deployed/)
  const log = readFileSync(join(directory, 'docker.log'), 'utf8').replaceAll(directory, '')
  t.regex(log, /^buildx build --builder=desktop .* --platform=linux\/arm\/v7 /m)
  t.regex(
    log,
    /"id=s","env=\w+" --ssh=default --ssh=k=\/a\/key --cache-from=c --build-context=x=\/a\/x -- \/a$/m,
  )
  t.notRegex(log, /hidden/)
  t.regex(
    await failure({ TOKEN: 'a' }),
    /:6: .*needs Docker with BuildKit, but Docker is not installed/,
  )
  t.regex(
    await failure({ ...docker, PLATFORM: 'arm64' }),
    /needs Docker with BuildKit, but .* no emulator/,
  )
  t.regex(
    (await daemon.skein(['build', '--ssh=default', join(directory, 'a')])).err,
    /pass --builder docker/,
  )
  t.deepEqual(daemon.builds, [])
})

test("Docker is not used if the swarm's image would replace a stage of the same name", async (t) => {
  const daemon = await TestDaemon.start(t)
  daemon.fixture.images.add('base:latest')
  const Dockerfile = 'FROM base AS base\nFROM scratch\nRUN --mount=from=base,target=$DIR true'
  const directory = folder(t, { Dockerfile })
  const { err } = await daemon.skein(
    ['build', '--builder=docker', directory],
    fakeDocker(directory),
  )
  t.regex(err, /a stage is named like the swarm's image base/)
})

test('deploy builds for the nodes that a service can run on', async (t) => {
  const daemon = await TestDaemon.start(t)
  daemon.otherNodes = ['armv7l', 'aarch64']
  const directory = folder(t, {
    Dockerfile: 'FROM scratch\nRUN true',
    'compose.yaml':
      'services: {a: {build: ., deploy: {placement: {constraints: ["node.platform.arch$IS"]}}}}',
  })
  const docker = fakeDocker(directory, { failing: 'buildx build' })
  const output = async (IS: string): Promise<string> =>
    (await daemon.skein(deployProject(directory), { ...docker, IS })).out
  t.regex(await output('==armv7l'), /^Using Docker 28\.0\.0 .* for linux\/arm\/v7$/m)
  t.regex(await output('==aarch64'), /^Using the node's builder, because Docker has no emulator/m)
  t.regex(await output('!=armv7l'), /the image is not built for the linux\/arm64\/v8 nodes/)
  t.deepEqual(
    daemon.builds.map(({ query }) => query.get('platform')),
    ['linux/arm64/v8', null],
  )
})
