import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { connect, createServer, type AddressInfo } from 'node:net'
import { join } from 'node:path'
import { text as readText } from 'node:stream/consumers'
import { connect as connectTls } from 'node:tls'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { silentLogger } from '../../../base/log.ts'
import { DashboardTokens } from '../tokens.ts'
import type { TlsFiles } from '../../../http/port-settings.ts'
import { until } from '../../../base/testing/until.ts'
import { manager } from '../../../cli/testing/skein.ts'
import { ownCertificate } from './certificate.ts'
import { openDashboardPort } from './dashboard-port.ts'
import { ADDRESS_CONNECTIONS_MAX } from './https-listener.ts'
import { Visitor } from './testing/visitor.ts'

async function setUp(t: ExecutionContext) {
  const { components, connect: connectApi, ...fixture } = await manager()
  t.teardown(() => fixture.close())
  const directory = components.dataDirectory
  const tokens = await DashboardTokens.open(components, directory)
  // Holds a free port until the test releases it.
  const holder = createServer().listen(0, '127.0.0.1')
  await once(holder, 'listening')
  const { port } = holder.address() as AddressInfo
  const errors: object[] = []
  const signIns: object[] = []
  const log = {
    ...components.log,
    error: (fields: object) => void errors.push(fields),
    info: (fields: object, message: string) => {
      if (message.startsWith('signed in')) signIns.push(fields)
    },
  }
  const all = {
    ...components,
    log,
    nodeName: 'Till-1',
    connect: connectApi,
    tokens: () => Promise.resolve(tokens),
  }
  return {
    directory,
    errors,
    signIns,
    tokens,
    port,
    random: components.random,
    stored: join(directory, 'ui-certificate.pem'),
    release: () => once(holder.close(), 'close'),
    open: (tls?: TlsFiles) => openDashboardPort(all, { host: '127.0.0.1', port, tls }),
  }
}

test('the certificate is generated once, is valid at any date, and cannot issue others', async (t) => {
  const { directory, random, stored, release } = await setUp(t)
  await release()
  const pem = await ownCertificate({ random, log: silentLogger }, directory, [
    'a'.repeat(63),
    '10.0.0.1',
    'fd00::1',
  ])
  const certificate = new X509Certificate(pem)
  t.true(certificate.verify(certificate.publicKey))
  t.false(certificate.ca)
  t.is(certificate.validFromDate.getTime(), 0)
  t.is(certificate.validToDate.getUTCFullYear(), 9999)
  t.truthy(
    certificate.checkHost('a'.repeat(63)) &&
      certificate.checkIP('10.0.0.1') &&
      certificate.checkIP('fd00::1'),
  )
  t.is(statSync(stored).mode & 0o777, 0o600)
  t.is(await ownCertificate({ random, log: silentLogger }, directory, ['renamed']), pem)
  writeFileSync(stored, pem.slice(0, 300))
  const replacement = await ownCertificate({ random, log: silentLogger }, directory, ['a'])
  t.is(new X509Certificate(replacement).checkHost('a'), 'a')
  t.is(statSync(`${stored}.damaged`).size, 300)
})

test('the port waits for its address, then serves the names of the node and no others', async (t) => {
  const { open, release, stored, port } = await setUp(t)
  await using endpoint = await open()
  t.regex(
    endpoint.problem ?? '',
    /in use by another program; choose another address with --ui-addr/,
  )
  await release()
  await until(() => endpoint.problem === undefined)
  const visitor = new Visitor(endpoint.url, readFileSync(stored, 'utf8'))
  const visit = (name: string) =>
    visitor.get('/', { Host: `${name}:${port}`, Origin: `https://${name}:${port}` })
  for (const name of ['till-1', 'till-1.local', 'localhost', '192.0.2.1'])
    t.like(await visit(name), { status: 200 })
  const refused = await visit('till-1.evil.example')
  t.is(refused.status, 403)
  t.regex(refused.text, /a certificate for this name \(--ui-tls-cert/)
})

test("a certificate from the user replaces the node's own, and its names are served", async (t) => {
  const { open, release, directory, random, port } = await setUp(t)
  await release()
  const own = join(directory, 'own')
  mkdirSync(own)
  const pem = await ownCertificate({ random, log: silentLogger }, own, [
    'ui.shop.example',
    '*.tills.shop.example',
    '127.0.0.1',
  ])
  const file = join(own, 'saved-on-windows.pem')
  await using endpoint = await open({ certificateFile: file, keyFile: file })
  t.regex(endpoint.problem ?? '', /^--ui-tls-cert .*no such file/)
  writeFileSync(file, `\uFEFF${pem.replaceAll('\n', '\r\n')}`)
  await until(() => endpoint.problem === undefined)
  t.deepEqual(endpoint.urls, [`https://ui.shop.example:${port}`, `https://127.0.0.1:${port}`])
  t.is(endpoint.fingerprint, new X509Certificate(pem).fingerprint256)
  const visitor = new Visitor(`https://127.0.0.1:${port}`, pem)
  for (const Host of ['ui.shop.example', 'a.tills.shop.example']) {
    t.like(await visitor.get('/', { Host, Origin: `https://${Host}` }), { status: 200 })
  }
})

test('plain HTTP is redirected, and a silent client does not delay shutdown', async (t) => {
  const { open, release, port } = await setUp(t)
  await release()
  const endpoint = await open()
  const silent = connect(port, '127.0.0.1').resume()
  const closed = once(silent, 'close')
  const plain = new Visitor(`http://127.0.0.1:${port}`)
  t.like(await plain.get('/nodes?a=b'), {
    status: 307,
    headers: { location: `${endpoint.url}/nodes?a=b` },
  })
  const odd = await plain.get('/', { Host: 'a b' })
  t.like(odd, { status: 400 })
  t.regex(odd.text, /Use https:\/\//)
  await endpoint[Symbol.asyncDispose]()
  await closed
})

test('one address cannot take all connections, and closed ones no longer count', async (t) => {
  const { open, release, port, stored } = await setUp(t)
  await release()
  await using endpoint = await open()
  const ca = readFileSync(stored, 'utf8')
  const from = async (localAddress: string) => {
    const socket = connectTls({ socket: connect({ host: '127.0.0.1', port, localAddress }), ca })
    await once(socket, 'secureConnect')
    return socket.on('error', () => socket.destroy())
  }
  const held = await Promise.all(
    Array.from({ length: ADDRESS_CONNECTIONS_MAX }, () => from('127.0.0.2')),
  )
  await t.throwsAsync(from('127.0.0.2'))
  t.like(await new Visitor(endpoint.url, ca).get('/'), { status: 200 })
  for (const socket of held) socket.destroy()
  await until(() =>
    from('127.0.0.2').then(
      () => true,
      () => false,
    ),
  )
})

test('malformed and abandoned requests are not logged as errors of the node', async (t) => {
  const { open, release, port, stored, errors } = await setUp(t)
  await release()
  await using endpoint = await open()
  const ca = readFileSync(stored, 'utf8')
  const send = (request: string) =>
    readText(connectTls({ host: '127.0.0.1', port, ca }).end(request))
  t.regex(await send('GET / HTTP/1.0\r\n\r\n'), /^HTTP\/1.1 403/)
  await send('POST /session HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n{')
  const upgrade = 'Host: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket'
  t.regex(await send(`GET /stream/events HTTP/1.1\r\n${upgrade}\r\n\r\n`), /^HTTP\/1.1 400/)
  t.like(await new Visitor(endpoint.url, ca).get('/%'), { status: 200 })
  t.deepEqual(errors, [])
})

test('a token that is used without signing in is logged too, once', async (t) => {
  const { open, release, stored, tokens, signIns } = await setUp(t)
  await release()
  const { token } = await tokens.create({ name: 'wall', role: 'read-only', createdBy: '' })
  await using endpoint = await open()
  const visitor = new Visitor(endpoint.url, readFileSync(stored, 'utf8'))
  visitor.token = token
  for (const path of ['/api/info', '/api/nodes']) t.like(await visitor.get(path), { status: 200 })
  t.deepEqual(signIns, [{ user: 'token:wall', role: 'read-only', address: '127.0.0.1' }])
})

test('browsers that share a token sign out separately, and stay signed in across a restart', async (t) => {
  const { open, release, stored, tokens } = await setUp(t)
  await release()
  const { token } = await tokens.create({ name: 'wall', role: 'read-only', createdBy: '' })
  await using first = await open()
  const signIn = () => Visitor.signedIn(`${first.url}/#key=${token}`, readFileSync(stored, 'utf8'))
  const [leaver, stayer] = [await signIn(), await signIn()]
  const [ending, lasting] = [
    await leaver.open('/stream/skein/changes'),
    await stayer.open('/stream/skein/changes'),
  ]
  await leaver.send('DELETE', '/session')
  t.like(await ending.ended, { status: 401 })
  await first[Symbol.asyncDispose]()
  t.not((await lasting.ended)['status'], 401)

  await using second = await open()
  t.is(second.problem, undefined)
  t.deepEqual((await stayer.get('/session')).json, { Role: 'read-only', User: 'token:wall' })
  for (const forged of ['', `wrong.${token}`, `${tokens.list()[0]?.hash}.a`]) {
    t.like(await stayer.get('/session', { Authorization: `Bearer ${forged}` }), { status: 401 })
  }
  await tokens.revoke('wall')
  t.like(await stayer.get('/session'), { status: 401 })
})
