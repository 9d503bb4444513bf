/** Runs restic against a local proxy and a TLS server that answers like an empty S3 bucket. */
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createServer as createProxy } from 'node:http'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { systemClock } from '../../base/clock.ts'
import { systemRandom } from '../../base/random.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { parseResticSettings } from '../../formats/restic-settings.ts'
import { Repository } from './repository.ts'
import { s3Connection } from './restic-network.ts'

const SETTINGS = [
  'RESTIC_REPOSITORY=s3:https://s3.test/bucket',
  'RESTIC_PASSWORD=secret',
  'AWS_ACCESS_KEY_ID=identifier',
  'AWS_SECRET_ACCESS_KEY=secret',
  'AWS_DEFAULT_REGION=local',
].join('\n')

testRequiring('restic')("restic uses the daemon's proxy and certificates", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'skein-restic-'))
  t.teardown(() => rmSync(directory, { recursive: true }))
  const request = 'req -x509 -newkey rsa:2048 -nodes -subj /CN=s3 -keyout key -out cert'
  const args = [...request.split(' '), '-addext', 'subjectAltName=DNS:s3.test']
  execFileSync('openssl', args, { cwd: directory, stdio: 'pipe' })
  const copies = { 'ca.crt': 'cert', 'client.cert': 'cert', 'client.key': 'key' }
  for (const [name, source] of Object.entries(copies))
    cpSync(join(directory, source), join(directory, 's3.test', name))
  const [key, cert] = ['key', 'cert'].map((name) => readFileSync(join(directory, name)))
  const server = createServer({ key, cert, ca: cert, requestCert: true }, (_request, response) => {
    response.writeHead(404).end()
  })
  const tunnels = new Set<string>()
  const proxy = createProxy().on('connect', ({ url, headers }, socket) => {
    tunnels.add(`${url} ${headers['proxy-authorization']}`)
    socket.write('HTTP/1.1 200 OK\r\n\r\n')
    server.emit('connection', socket)
  })
  t.teardown(() => void proxy.close())
  await once(proxy.listen(0, '127.0.0.1'), 'listening')

  const environment = { https_proxy: `a:b@127.0.0.1:${(proxy.address() as AddressInfo).port}` }
  const settings = parseResticSettings(Buffer.from(SETTINGS), 'file')
  const network = { environment, certsDirectory: directory }
  const repository = await Repository.open({
    clock: systemClock,
    random: systemRandom,
    signal: new AbortController().signal,
    settings,
    network,
    cacheDirectory: join(directory, 'cache'),
  })
  t.is(await repository.snapshots(), undefined)
  t.deepEqual([...tunnels], [`s3.test:443 Basic ${btoa('a:b')}`])

  const exempt = { ...network, environment: { ...environment, NO_PROXY: '.test' } }
  t.deepEqual((await s3Connection(exempt, settings, () => Promise.resolve(''))).variables, {})
})
