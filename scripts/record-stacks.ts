/**
 * Records how `docker stack deploy` and `docker stack config` interpret the stack files in
 * `src/compose/testdata/stacks/`. The docker CLI talks to a fake server that records its request
 * bodies. `node scripts/record-stacks.ts [NAME...]` writes `NAME.json` next to `NAME.yml`. If
 * `NAME.more.yml` exists, it is passed as a second stack file.
 */
import { spawn } from 'node:child_process'
import { existsSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { ENVIRONMENT } from '../src/compose/testdata/environment.ts'

const FOLDER = resolve('src/compose/testdata/stacks')
/** Replaces `FOLDER` in the recordings. */
const FOLDER_PLACEHOLDER = '/stacks'

/** A recorded create request. */
interface CreateRequest {
  readonly path: string
  readonly body: unknown
}

/** Created objects, keyed by kind and name. */
const objects = new Map<string, { ID: string; Spec: object }>()
const creations: CreateRequest[] = []

function route(method: string, url: URL, body: { Name?: string } | undefined): [number, unknown] {
  const path = url.pathname.replace(/^\/v[\d.]+/, '')
  const [, kind = '', name = ''] = path.split('/')
  if (path === '/info') return [200, { Swarm: { ControlAvailable: true, NodeID: 'n' } }]
  if (method === 'POST') {
    creations.push({ path, body })
    const id = `id-of-${body?.Name ?? ''}`
    objects.set(`${kind} ${body?.Name ?? ''}`, { ID: id, Spec: body ?? {} })
    return [201, { ID: id, Id: id }]
  }
  if (kind === 'networks' && name !== '') return [200, { Name: name, Id: name, Scope: 'swarm' }]
  if (kind === 'secrets' || kind === 'configs') return lookUpObject(url, kind, name)
  if (kind === 'distribution') return [404, { message: 'no such image' }]
  return [200, []]
}

/** Looks up secrets and configs. Names that start with `outer` are treated as already existing. */
function lookUpObject(url: URL, kind: string, name: string): [number, unknown] {
  const find = (objectName: string): object | undefined =>
    objects.get(`${kind} ${objectName}`) ??
    (objectName.startsWith('outer')
      ? { ID: `id-of-${objectName}`, Spec: { Name: objectName } }
      : undefined)
  if (name !== '') {
    const found = find(name)
    return found === undefined ? [404, { message: 'not found' }] : [200, found]
  }
  const filters = JSON.parse(url.searchParams.get('filters') ?? '{}') as { name?: object }
  return [200, Object.keys(filters.name ?? {}).flatMap((objectName) => find(objectName) ?? [])]
}

async function listen(path: string): Promise<Server> {
  const server = createServer((request, response) => void respond(request, response))
  await new Promise<void>((done) => server.listen(path, done))
  return server
}

async function respond(request: IncomingMessage, response: ServerResponse): Promise<void> {
  const text = await readBody(request)
  const body = text === '' ? undefined : (JSON.parse(text) as { Name?: string })
  const url = new URL(request.url ?? '/', 'http://here')
  const [status, value] = route(request.method ?? '', url, body)
  response.writeHead(status, { 'Api-Version': '1.50', 'Content-Type': 'application/json' })
  response.end(JSON.stringify(value))
}

async function readBody(request: IncomingMessage): Promise<string> {
  let text = ''
  for await (const chunk of request.setEncoding('utf8') as AsyncIterable<string>) text += chunk
  return text
}

interface Outcome {
  readonly exitCode: number | null
  readonly stdout: string
  readonly stderr: string
}

async function docker(socket: string, args: readonly string[]): Promise<Outcome> {
  const child = spawn('docker', ['--host', `unix://${socket}`, ...args], {
    cwd: FOLDER,
    env: { PATH: process.env['PATH'], DOCKER_CONFIG: '/nonexistent', ...ENVIRONMENT },
    stdio: ['ignore', 'pipe', 'pipe'],
  })
  const output = { stdout: '', stderr: '' }
  child.stdout.on('data', (chunk: Buffer) => (output.stdout += chunk.toString()))
  child.stderr.on('data', (chunk: Buffer) => (output.stderr += chunk.toString()))
  const exitCode = await new Promise<number | null>((done) => child.once('close', done))
  return { exitCode, ...output }
}

async function record(socket: string, name: string): Promise<void> {
  objects.clear()
  creations.length = 0
  const overrideFlags = existsSync(join(FOLDER, `${name}.more.yml`))
    ? ['-c', `${name}.more.yml`]
    : []
  const files = ['-c', `${name}.yml`, ...overrideFlags]
  const config = await docker(socket, ['stack', 'config', ...files])
  const deploy = await docker(socket, ['stack', 'deploy', '--detach=true', ...files, 'st'])
  const sorted = creations.toSorted((a, b) => (sortKey(a) < sortKey(b) ? -1 : 1))
  const text = JSON.stringify({ config, messages: deploy.stderr, creations: sorted }, undefined, 2)
  writeFileSync(join(FOLDER, `${name}.json`), `${text.replaceAll(FOLDER, FOLDER_PLACEHOLDER)}\n`)
  process.stdout.write(`${name}: ${creations.length} objects, exit code ${deploy.exitCode}\n`)
}

function sortKey({ path, body }: CreateRequest): string {
  return `${path} ${(body as { Name: string }).Name}`
}

const names = process.argv.slice(2)
const all = readdirSync(FOLDER).flatMap((file) => /^([^.]+)\.yml$/.exec(file)?.[1] ?? [])
const directory = mkdtempSync(join(tmpdir(), 'skein-stacks-'))
const socket = join(directory, 'docker.sock')
const server = await listen(socket)
for (const name of names.length > 0 ? names : all) await record(socket, name)
server.close()
server.closeAllConnections()
rmSync(directory, { recursive: true })
