/** Downloads from servers on loopback that misbehave. */
import { execFileSync, spawnSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { createServer, type RequestListener } from 'node:http'
import { createServer as createTlsServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { systemClock, type Clock } from '../../../base/clock.ts'
import { testUnless } from '../../../base/testing/needs.ts'
import { httpTransport } from '../../../image/registry/transport/http-transport.ts'
import { INDEX_NAME } from './channel-index.ts'
import { downloadParts } from './download.ts'
import { readPiece } from './drive-source.ts'
import { HttpSource } from './http-source.ts'
import { publicText } from './settings.ts'
import { Reclaimer } from '../../../host/reclaimer.ts'
import { silentLogger } from '../../../base/log.ts'

const CONTENT = randomBytes(50_000)
const LOGIN_PAGE = '\n<!DOCTYPE html><title>Guest network</title>'
const { signal } = new AbortController()

async function serve(t: ExecutionContext, listener: RequestListener): Promise<string> {
  const server = createServer(listener)
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => server.close().closeAllConnections())
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}/`
}

function site(t: ExecutionContext, url: string, clock: Clock = systemClock) {
  const directory = mkdtempSync(join(tmpdir(), 'skein-channel-'))
  t.teardown(() => rmSync(directory, { recursive: true }))
  const fetch = httpTransport(systemClock, { environment: {}, certsDirectory: directory })
  const source = new HttpSource({ clock, fetch }, url, { authorization: 'Bearer token' })
  const diskSpace = new Reclaimer({ clock, log: silentLogger }, directory)
  const download = async (sizeBytes = CONTENT.length, onProgress = () => {}): Promise<Buffer> => {
    await downloadParts([{ name: 'file', sizeBytes }], {
      source,
      directory,
      diskSpace,
      signal,
      onProgress,
    })
    return readFileSync(join(directory, 'file'))
  }
  return { source, directory, download }
}

test('a download continues for as long as each connection gets further', async (t) => {
  const offsets: number[] = []
  const url = await serve(t, ({ headers: { range = '0' } }, response) => {
    const offset = Number(/\d+/.exec(range)?.[0])
    offsets.push(offset)
    response.writeHead(offset > 0 ? 206 : 200, { 'Content-Range': `bytes ${offset}-49999/50000` })
    response.end(CONTENT.subarray(offset, offset + 20_000))
  })
  t.deepEqual(await site(t, url).download(), CONTENT)
  t.deepEqual(offsets, [0, 20_000, 40_000])
})

for (const [behaviour, status] of [
  ['ignores', 200],
  ['misreads', 206],
  ['refuses', 416],
] as const) {
  test(`a download starts again if the server ${behaviour} the range`, async (t) => {
    const url = await serve(t, ({ headers }, response) => {
      response.writeHead(headers.range ? status : 200, { 'Content-Range': 'bytes 5-49999/50000' })
      response.end(CONTENT)
    })
    const { directory, download } = site(t, url)
    writeFileSync(join(directory, 'file'), CONTENT.subarray(0, 1_000))
    t.deepEqual(await download(), CONTENT)
  })
}

for (const path of ['/file', '/login']) {
  test(`a login page at ${path} neither refuses a file nor replaces its first part`, async (t) => {
    const url = await serve(t, (request, response) => {
      if (request.url !== path) response.writeHead(302, { Location: path }).end()
      else response.writeHead(200, { 'Content-Type': 'text/html' }).end(LOGIN_PAGE)
    })
    const { directory, download } = site(t, url)
    writeFileSync(join(directory, 'file'), CONTENT.subarray(0, 10))
    for (const sizeBytes of [CONTENT.length, 20]) {
      t.like(await t.throwsAsync(download(sizeBytes)), { kind: 'unreachable' })
      t.deepEqual(readFileSync(join(directory, 'file')), CONTENT.subarray(0, 10))
    }
  })
}

test('a file is accepted from a server that calls everything HTML', async (t) => {
  const url = await serve(t, (_, response) => {
    response.writeHead(200, { 'Content-Type': 'text/html' }).end(CONTENT)
  })
  t.deepEqual(await site(t, url).download(), CONTENT)
})

test('the index and a file are bounded by their limits and by the disk', async (t) => {
  const url = await serve(t, (_, response) => void response.write(Buffer.alloc(1_000_000)))
  const { source, download } = site(t, url)
  await t.throwsAsync(source.index(signal), { message: /is larger than 256 KiB/ })
  await t.throwsAsync(download(), { message: /is longer than the index says/ })
  await t.throwsAsync(download(2 ** 52), { message: /but the leader has .* free/ })
})

test('a server that stalls is given up', async (t) => {
  const timers: (() => void)[] = []
  const clock: Clock = {
    wallMs: () => 0,
    monotonicMs: () => 0,
    after: (_, callback) => ({ cancel: () => {}, index: timers.push(callback) }),
  }
  const expire = () => timers.at(-1)?.()
  const url = await serve(t, ({ headers }, response) =>
    headers.range ? expire() : response.write('x'),
  )
  await t.throwsAsync(site(t, url, clock).download(100, expire), {
    message: /no response within 60/,
  })
})

test('credentials follow a redirect only within the origin', async (t) => {
  const seen: (string | undefined)[] = []
  const mirror = await serve(t, ({ headers }, response) => {
    seen.push(headers.authorization)
    response.end(CONTENT)
  })
  const url = await serve(t, ({ url: path, headers }, response) => {
    seen.push(headers.authorization)
    response.writeHead(302, { Location: path === '/file' ? '/moved' : mirror }).end()
  })
  t.deepEqual(await site(t, url).download(), CONTENT)
  t.deepEqual(seen, ['Bearer token', 'Bearer token', undefined])
})

const testWithTls = testUnless(
  spawnSync('openssl', ['version']).status === 0
    ? undefined
    : { need: 'openssl', reason: 'it is not installed' },
)

testWithTls('a private CA is trusted only by the channel that has it', async (t) => {
  const key = '-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout - -days 2'
  const args = `req -x509 ${key} -subj /CN=shop -addext subjectAltName=IP:127.0.0.1`
  const pem = execFileSync('openssl', args.split(' '), { encoding: 'utf8', stdio: 'pipe' })
  const server = createTlsServer({ key: pem, cert: pem }, (_, response) => response.end('x'))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => server.close().closeAllConnections())
  const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}/`
  const fetch = httpTransport(systemClock, { environment: {}, certsDirectory: '/nonexistent' })
  const read = (authorities?: string) => {
    const source = new HttpSource({ clock: systemClock, fetch }, url, { authorities })
    return Array.fromAsync(source.read('file', 0, signal), ({ data }) => data.length)
  }
  t.deepEqual(await read(pem), [1])
  await t.throwsAsync(read(), { message: /not trusted; give its CA with --ca-file/ })
})

test('a symbolic link on a drive is not followed', async (t) => {
  const { directory } = site(t, 'http://127.0.0.1/')
  writeFileSync(join(directory, 'private'), 'key')
  symlinkSync('private', join(directory, INDEX_NAME))
  await t.throwsAsync(readPiece({ directory, name: INDEX_NAME, offset: 0 }), { message: /ELOOP/ })
})

test("a message masks the site's values", (t) => {
  const variables = { PORT: '8x', PASSWORD: 'a"b-cd' }
  const values = { variables, hasEnvFile: true, secrets: { key: btoa('line one\nline two') } }
  t.is(
    publicText('port "8x" of 8x: a"b-cd, "a\\"b-cd"\n  line two', values),
    'port "******" of 8x: ******, "******"; ******',
  )
})

test('a download makes room before it creates its directory', async (t) => {
  const parent = mkdtempSync(join(tmpdir(), 'skein-channel-'))
  t.teardown(() => rmSync(parent, { recursive: true }))
  const directory = join(parent, 'downloads')
  const fetch = httpTransport(systemClock, { environment: {}, certsDirectory: parent })
  const url = await serve(t, (_request, response) => response.end(CONTENT))
  const source = new HttpSource({ clock: systemClock, fetch }, url, {})
  const reclaim = (bytes: number) => {
    t.false(existsSync(directory))
    return Promise.resolve(bytes)
  }
  const download = { source, directory, diskSpace: { reclaim }, signal, onProgress: () => {} }
  await downloadParts([{ name: 'file', sizeBytes: CONTENT.length }], download)
  t.deepEqual(readFileSync(join(directory, 'file')), CONTENT)
})
