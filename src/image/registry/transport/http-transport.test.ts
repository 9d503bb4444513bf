/** Tests proxies, TLS settings and connecting, against servers on loopback. */
import { execFile, execFileSync, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, type IncomingMessage, type RequestListener, type Server } from 'node:http'
import { createServer as createTlsServer, type ServerOptions } from 'node:https'
import { Socket, connect, type AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { systemClock, type Clock } from '../../../base/clock.ts'
import { errorText, isSwarmError } from '../../../base/errors.ts'
import { testUnless } from '../../../base/testing/needs.ts'
import { timeoutSignal } from '../../../base/testing/until.ts'
import { SimulatedClock } from '../../../raft/runtime/in-memory/simulated-clock.ts'
import { UnreachableError, connectionError } from '../registry-errors.ts'
import { dial } from './dial.ts'
import { httpTransport } from './http-transport.ts'
import { ProxyError } from './proxy-error.ts'
import { describeProxies, proxyFor, type Environment } from './proxy.ts'

const hasOpenssl = spawnSync('openssl', ['version']).status === 0
const testWithTls = testUnless(
  hasOpenssl ? undefined : { need: 'openssl', reason: 'it is not installed' },
)

const directory = mkdtempSync(join(tmpdir(), 'skein-transport-'))
const pathOf = (name: string): string => join(directory, name)

test.before(() => {
  if (!hasOpenssl) return
  const create = (name: string, options = ''): void => {
    const key = '-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2'
    const args = `req -x509 ${key} -subj /CN=${name} -keyout ${name}.key -out ${name}.pem${options}`
    execFileSync('openssl', args.split(' '), { cwd: directory, stdio: 'pipe' })
  }
  create('ca')
  const signed = ' -CA ca.pem -CAkey ca.key -addext subjectAltName=IP:127.0.0.1,DNS:far.test'
  for (const name of ['server', 'client']) create(name, signed)
})

test.after.always(() => rmSync(directory, { recursive: true }))

const sayHello: RequestListener = (_, response) => response.end('hello')

/** Starts a server and returns its `host:port`. */
async function listen(t: ExecutionContext, server: Server): Promise<string> {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => server.close().closeAllConnections())
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

function tlsServer(options: ServerOptions = {}): Server {
  const [key, cert, ca] = ['server.key', 'server.pem', 'ca.pem'].map((name) =>
    readFileSync(pathOf(name)),
  )
  return createTlsServer({ key, cert, ca, ...options }, sayHello)
}

interface Client {
  /** Returns the response's body, or the message that a user would see. */
  get(url: string, isInsecure?: boolean): Promise<string>
  /** Copies a generated file to `certs.d/<host>/<name>` and returns its new path. */
  install(file: string, host: string, name: string): string
}

function newClient(environment: Environment = {}, clock: Clock = systemClock): Client {
  const certsDirectory = mkdtempSync(pathOf('certs.d-'))
  const fetch = httpTransport(clock, { environment, certsDirectory })
  return {
    async get(url, isInsecure = false) {
      const { host } = new URL(url)
      const request = { method: 'GET', headers: {}, signal: timeoutSignal() }
      try {
        return await (await fetch(url, { ...request, registry: { host, isInsecure } })).text()
      } catch (error) {
        if (isSwarmError(error)) return errorText(error)
        return connectionError({ subject: 'image', host }, error, false).message
      }
    },
    install(file, host, name) {
      mkdirSync(join(certsDirectory, host), { recursive: true })
      const path = join(certsDirectory, host, name)
      copyFileSync(pathOf(file), path)
      return path
    },
  }
}

test('NO_PROXY matches domains, ports, addresses and networks', (t) => {
  const environment = {
    https_proxy: 'proxy.test:3128',
    NO_PROXY: 'A.test, .b.test,*.c.test,d.test:5000,e.test:443,10.0.0.0/8,192.0.2.1:5000,fd00::/8,',
  }
  const isProxied = (host: string): boolean =>
    proxyFor(new URL(`https://${host}`), environment) !== undefined
  const direct = 'a.test x.a.test:1 x.b.test x.c.test d.test:5000 e.test 10.1.2.3 192.0.2.1:5000'
  const loopback = 'localhost 127.0.0.2:5000 [::1]'
  t.deepEqual(`${direct} [fd00::1] ${loopback}`.split(' ').filter(isProxied), [])
  const proxied = 'xa.test b.test c.test d.test e.test:80 11.0.0.1 192.0.2.1 [fe00::1]'.split(' ')
  t.deepEqual(proxied.filter(isProxied), proxied)
  t.is(proxyFor(new URL('http://f.test'), environment), undefined)
  t.is(proxyFor(new URL('https://f.test'), { ...environment, NO_PROXY: '*' }), undefined)
})

test('proxy settings are described without their credentials', (t) => {
  const environment = { HTTPS_PROXY: 'http://ann:s@cret@a.test:3128', no_proxy: 'b.test' }
  const https = 'http://xxxxx:xxxxx@a.test:3128'
  t.deepEqual(describeProxies(environment), { http: '', https, exempt: 'b.test' })
})

test('an unusable proxy URL is rejected without revealing its password', (t) => {
  for (const url of ['socks5://ann:secret@a.test', 'http://ann:1/secret@a.test', 'a:secret#@b']) {
    const { message } = t.throws(() => proxyFor(new URL('https://b.test'), { HTTPS_PROXY: url }))
    t.regex(message, /HTTPS_PROXY must have the form/)
    t.notRegex(message, /secret/)
    t.notRegex(describeProxies({ HTTPS_PROXY: url }).https, /secret/)
  }
})

testWithTls('HTTPS is tunnelled through a proxy, which may require a password', async (t) => {
  const { port } = new URL(`https://${await listen(t, tlsServer())}`)
  const targets: unknown[] = []
  const onConnect = ({ url, headers }: IncomingMessage, socket: Socket): void => {
    if (headers['proxy-authorization'] !== `Basic ${btoa('ann:s@cret')}`) {
      socket.end('HTTP/1.1 407 Proxy Authentication Required\r\n\r\n')
      return
    }
    targets.push(url)
    const upstream = connect(Number(port), '127.0.0.1')
    socket.write('HTTP/1.1 200 OK\r\n\r\n')
    socket.pipe(upstream).pipe(socket)
    t.teardown(() => socket.destroy())
  }
  const plain = await listen(t, createServer().on('connect', onConnect))
  const secure = await listen(t, tlsServer().on('connect', onConnect))
  for (const url of [`http://ann:s%40cret@${plain}`, `https://ann:s%40cret@${secure}`]) {
    const client = newClient({ HTTPS_PROXY: url })
    for (const host of ['far.test', secure]) client.install('ca.pem', host, 'ca.crt')
    t.is(await client.get('https://far.test/1'), 'hello')
    t.is(await client.get('https://far.test/2'), 'hello')
    t.deepEqual(targets.splice(0), ['far.test:443'], 'the connection is reused')
  }
  t.is(
    await newClient({ HTTPS_PROXY: `http://ann:guess@${plain}` }).get('https://far.test'),
    `image: far.test cannot be reached: the proxy http://${plain} (HTTPS_PROXY) returned status ` +
      "407; check the user name and password in the proxy's URL",
  )
})

test('plain HTTP is forwarded by a proxy, which is named if it is down', async (t) => {
  const server = createServer(({ url, headers }, response) => {
    response.end(`${url} ${headers.host} ${headers['proxy-authorization']}`)
  })
  const proxy = await listen(t, server)
  const environment = { http_proxy: `http://ann:secret@${proxy}` }
  const expected = `http://far.test:5000/v2/?a far.test:5000 Basic ${btoa('ann:secret')}`
  t.is(await newClient(environment).get('http://far.test:5000/v2/?a'), expected)
  server.close()
  const message = await newClient(environment).get('http://far.test')
  t.true(message.includes(`the proxy http://${proxy} (http_proxy) failed: connect ECONNREFUSED`))
  t.notRegex(message, /secret/)
})

testWithTls('an unknown certificate needs certs.d or an insecure registry', async (t) => {
  const host = await listen(t, tlsServer())
  const client = newClient()
  t.is(await client.get(`https://${host}`, true), 'hello')
  const advice = `put its CA certificate in /etc/docker/certs.d/${host}/ca.crt`
  t.true((await client.get(`https://${host}`)).endsWith(advice))
  const path = client.install('ca.pem', host, 'ca.crt')
  t.is(await client.get(`https://${host}`), 'hello')
  rmSync(path)
  t.true((await client.get(`https://${host}`)).endsWith(advice))
})

testWithTls(
  'a client certificate is sent, and problems with its files are explained',
  async (t) => {
    const host = await listen(t, tlsServer({ requestCert: true }))
    const client = newClient()
    const get = (): Promise<string> => client.get(`https://${host}`)
    const authority = client.install('ca.pem', host, 'ca.crt')
    t.regex(await get(), /requires a client certificate, put client\.cert and client\.key in/)
    const certificate = client.install('client.pem', host, 'me.cert')
    t.regex(await get(), /me\.cert is a client certificate without a key; put it in .*me\.key/)
    client.install('server.key', host, 'me.key')
    t.regex(await get(), /me\.key is not the key of .*me\.cert/)
    client.install('client.pem', host, 'me.key')
    t.regex(await get(), /me\.key is not an unencrypted private key/)
    client.install('client.key', host, 'me.key')
    writeFileSync(authority, `\uFEFF${readFileSync(authority, 'utf8').replaceAll('\n', '\r\n')}`)
    t.is(await get(), 'hello')
    for (const path of [authority, certificate, certificate.replace(/cert$/, 'key')]) {
      writeFileSync(path, `\uFEFF${readFileSync(path, 'utf8')}`, 'utf16le')
    }
    t.is(await get(), 'hello')
    writeFileSync(authority, 'not a certificate')
    t.regex(await get(), /ca\.crt contains no certificate in PEM format/)
    rmSync(certificate)
    t.regex(await get(), /me\.key has no client certificate/)
  },
)

testWithTls("the system's trust store and NODE_EXTRA_CA_CERTS are both used", async (t) => {
  const host = await listen(t, tlsServer())
  const script = `
    import { lazyTransport } from '${import.meta.resolve('./fetcher.ts')}'
    import { systemClock } from '${import.meta.resolve('../../../base/clock.ts')}'
    const registry = { host: '${host}', isInsecure: false }
    const request = { method: 'GET', headers: {}, registry, signal: new AbortController().signal }
    const response = await lazyTransport(systemClock)('https://${host}', request)
    process.stdout.write(await response.text())`
  for (const variable of ['SSL_CERT_FILE', 'NODE_EXTRA_CA_CERTS']) {
    const env = { [variable]: pathOf('ca.pem') }
    const { stdout } = await promisify(execFile)(process.execPath, ['-e', script], { env })
    t.is(stdout, 'hello', variable)
  }
})

test('a port that browsers block is not refused', async (t) => {
  // The proxy answers by itself, so the test does not depend on a free port.
  const client = newClient({ HTTP_PROXY: await listen(t, createServer(sayHello)) })
  t.is(await client.get('http://far.test:10080'), 'hello')
})

test('a registry without TLS is explained', async (t) => {
  const host = await listen(t, createServer(sayHello))
  t.is(await newClient().get(`http://${host}`), 'hello')
  t.regex(await newClient().get(`https://${host}`), /does not speak TLS.*--insecure-registry/)
})

test('a slow address keeps connecting while the other addresses are tried', async (t) => {
  const addresses = [
    { address: '2001:db8::1', family: 6 },
    { address: '2001:db8::2', family: 6 },
    { address: '192.0.2.1', family: 4 },
  ]
  for (const winner of ['2001:db8::1', '192.0.2.1']) {
    const clock = new SimulatedClock()
    const sockets = new Map<string, Socket>()
    const dialling = dial(clock, { addresses, port: 443 }, timeoutSignal(), (_, address) => {
      const socket = new Socket()
      sockets.set(address, socket)
      return socket
    })
    await clock.advance(5_000)
    t.deepEqual([...sockets.keys()], ['2001:db8::1', '192.0.2.1', '2001:db8::2'])
    sockets.get(winner)?.emit('connect')
    t.is(await dialling, sockets.get(winner) as Socket)
    const open = [...sockets].filter(([, socket]) => !socket.destroyed).map(([address]) => address)
    t.deepEqual(open, [winner])
  }
})

test('the connect timeout ends a pending connection, but not a slow response', async (t) => {
  const clock = new SimulatedClock()
  const server = createServer()
  const host = await listen(t, server)
  const fetch = httpTransport(clock, { environment: {}, certsDirectory: directory })
  const registry = { host, isInsecure: false }
  const request = { method: 'GET', headers: {}, registry, connectTimeoutMs: 10_000 }
  const get = () => fetch(`http://${host}`, { ...request, signal: timeoutSignal() })
  const slow = get()
  const [, response] = (await once(server, 'request')) as [unknown, { end(text: string): void }]
  await clock.advance(15_000)

  const instantly: Clock = {
    monotonicMs: () => 0,
    wallMs: () => 0,
    after: (_, callback) => (queueMicrotask(callback), { cancel: () => undefined }),
  }
  const hasty = httpTransport(instantly, { environment: {}, certsDirectory: directory })
  await t.throwsAsync(hasty(`http://${host}`, { ...request, signal: timeoutSignal() }), {
    message: /^no connection within 10 s$/,
  })
  response.end('hello')
  t.is(await (await slow).text(), 'hello')
})

test('a registry that the proxy forbids is unreachable, but a wrong password is not', (t) => {
  const proxy = proxyFor(new URL('https://example.org'), { HTTPS_PROXY: 'http://proxy:3128' })
  const errorFor = (status: number) =>
    connectionError(
      { subject: 'image', host: 'example.org' },
      new ProxyError(proxy, { status }),
      false,
    )
  t.true(errorFor(403) instanceof UnreachableError)
  t.false(errorFor(407) instanceof UnreachableError)
})

/** Creates a certificate that is valid in 2080 only. It is self-signed if it is its own issuer. */
function issueFor2080(name: string, issuer: string, ...extensions: readonly string[]): void {
  const openssl = (args: string): unknown =>
    execFileSync('openssl', args.split(' '), { cwd: directory, stdio: 'pipe' })
  const settings = 'database=index\nrand_serial=yes\nnew_certs_dir=.\ndefault_md=sha256\npolicy=any'
  writeFileSync(pathOf('index'), '')
  writeFileSync(pathOf('ca.cnf'), `[ca]\n${settings}\n[any]\ncommonName=supplied\n`)
  writeFileSync(pathOf('extensions'), extensions.join('\n'))
  const key = '-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
  openssl(`req -new ${key} -subj /CN=${name} -keyout ${name}.key -out request`)
  const signer = `${issuer === name ? '-selfsign' : `-cert ${issuer}.pem`} -keyfile ${issuer}.key`
  const dates = '-startdate 20800101000000Z -enddate 20810101000000Z'
  const files = `-in request -extfile extensions -out ${name}.pem`
  openssl(`ca -batch -notext -config ca.cnf -name ca ${signer} ${dates} ${files}`)
}

testWithTls(
  'a clock that is behind the floor excuses only the date of a certificate',
  async (t) => {
    const [authority, address] = ['basicConstraints=CA:true', 'subjectAltName=IP:127.0.0.1']
    const constraint = 'nameConstraints=permitted;IP:127.0.0.2/255.255.255.255'
    for (const root of ['root', 'unknown']) issueFor2080(root, root, authority)
    const get = async (chain: readonly string[], floor: string): Promise<string> => {
      const cert = chain.map((name) => readFileSync(pathOf(`${name}.pem`))).join('')
      const host = await listen(
        t,
        tlsServer({ cert, key: readFileSync(pathOf(`${chain[0]}.key`)) }),
      )
      const client = newClient({}, { ...systemClock, floorMs: () => Date.parse(floor) })
      for (const root of ['root', 'ca']) client.install(`${root}.pem`, host, `${root}.crt`)
      return await client.get(`https://${host}/`)
    }
    issueFor2080('middle', 'root', authority)
    issueFor2080('good', 'middle', address)
    t.is(await get(['good', 'middle'], '2080-06-01'), 'hello')
    for (const floor of ['2020-01-01', '2079-06-01', '2081-06-01'])
      t.regex(await get(['good', 'middle'], floor), /not.yet.valid.*this node's clock/i, floor)
    t.is(await get(['server'], '2080-06-01'), 'hello', 'the floor expires nothing')

    issueFor2080('constrained', 'root', authority, constraint)
    for (const [name, issuer, ...extensions] of [
      ['untrusted', 'unknown', address],
      ['self-signed', 'self-signed', address],
      ['misnamed', 'middle', 'subjectAltName=IP:127.0.0.2'],
      ['for-clients', 'middle', address, 'extendedKeyUsage=clientAuth'],
      ['from-a-leaf', 'good', address],
      ['out-of-range', 'constrained', address],
    ] as const) {
      issueFor2080(name, issuer, ...extensions)
      t.regex(await get([name, issuer, 'middle'], '2080-06-01'), /certificate was refused/, name)
    }
  },
)
