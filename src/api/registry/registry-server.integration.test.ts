/** Tests the registry endpoint with real HTTP on a loopback address and a real image store. */
import { connect, createServer, type Server } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import test from 'ava'
import { silentLogger } from '../../base/log.ts'
import { isSwarmError } from '../../base/errors.ts'
import { systemRandom } from '../../base/random.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { sha256 } from '../../image/oci/digest.ts'
import { IDLE_TIMEOUT_MS, UPLOADS_MAX } from '../../image/endpoint/uploads.ts'
import { COLLECTION_INTERVAL_MS } from '../../image/gc/image-collector.ts'
import type { ImageComponents, ImageStore } from '../../image/image-store.ts'
import { MEDIA_TYPES } from '../../image/oci/oci-document.ts'
import { hostPlatform } from '../../image/oci/platform.ts'
import { TagTable } from '../../image/storage/tag-table.ts'
import { Layout, json, temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import type { Blob } from '../../image/testing/image-fixtures.ts'
import { appLayer, baseLayer, load, open } from '../../image/testing/store-helpers.ts'
import { dockerArchive } from '../../image/testing/image-fixtures.ts'
import type { Caller } from '../../http/callers.ts'
import { createService, startManagerFixture } from '../testing/manager-steps.ts'
import { startRegistryServer, type RegistryServer } from './registry-server.ts'

const PORT = 5000
/** Each test process uses its own address. */
const HOST = `127.88.${(process.pid >> 8) & 255}.${process.pid & 255 || 256 - 1}`

interface RequestOptions {
  readonly headers?: Record<string, string>
  readonly body?: Uint8Array | string
}

/**
 * A node's registry endpoint. Requests without a password appear to come from the local user
 * `caller`.
 */
class TestRegistry implements AsyncDisposable {
  caller: Caller & { readonly isSelf: boolean } = { user: 'ann', access: 'change', isSelf: false }
  readonly path: string
  readonly #cleanup = new AsyncDisposableStack()
  #store: ImageStore | undefined
  #server: RegistryServer | undefined
  password = ''

  private constructor(path: string) {
    this.path = path
  }

  static async create(overrides: Partial<ImageComponents> = {}): Promise<TestRegistry> {
    const directory = await temporaryDirectory()
    const registry = new TestRegistry(directory.path)
    registry.#cleanup.use(directory)
    await registry.start(overrides)
    return registry
  }

  get store(): ImageStore {
    if (this.#store === undefined) throw new Error('not started')
    return this.#store
  }

  get server(): RegistryServer {
    if (this.#server === undefined) throw new Error('not started')
    return this.#server
  }

  async start(overrides: Partial<ImageComponents> = {}): Promise<void> {
    const fixture = await startManagerFixture()
    this.#cleanup.defer(() => fixture.close())
    this.#store = await open(`${this.path}/images`, undefined, overrides)
    const components = {
      ...fixture.components,
      images: this.#store,
      endpoint: this.#store.endpoint,
      dataDirectory: this.path,
      random: systemRandom,
      localCallers: { identify: () => Promise.resolve(this.caller) },
    }
    this.#server = await startRegistryServer(components, { host: HOST, port: PORT })
    this.password = await this.#server.password('ann', { isNew: false })
    this.fixture = fixture
  }

  fixture: Awaited<ReturnType<typeof startManagerFixture>> | undefined

  async stop(): Promise<void> {
    await this.#server?.[Symbol.asyncDispose]()
    await this.#store?.close()
  }

  /** Sends a request with the password. */
  request(method: string, path: string, { headers, body }: RequestOptions = {}): Promise<Response> {
    const url = path.startsWith('/') ? path : `/v2/${path}`
    const allHeaders = { Authorization: `Bearer ${this.password}`, ...headers }
    return fetch(`http://${HOST}:${PORT}${url}`, {
      method,
      headers: allHeaders,
      ...(body && { body }),
    })
  }

  /** Uploads each blob in a single request. */
  async send(repository: string, blobs: Iterable<Uint8Array>): Promise<void> {
    for (const body of blobs) {
      const path = `${repository}/blobs/uploads/?digest=${sha256(body)}`
      const { status } = await this.request('POST', path, { body })
      if (status !== 201) throw new Error(`upload: ${status}`)
    }
  }

  async tags(): Promise<string[]> {
    const images = await this.store.list()
    return images.flatMap(({ tags }) => (tags.length === 0 ? ['<none>'] : tags)).toSorted()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop()
    await this.#cleanup.disposeAsync()
  }
}

/** Builds an image layout whose last blob is the manifest. */
function image(architecture = hostPlatform().architecture): { layout: Layout; manifest: Blob } {
  const layout = new Layout()
  const layers = [baseLayer, appLayer].map((tar) => ({ blob: tar, tar, type: MEDIA_TYPES.layer }))
  const platform = { os: 'linux', architecture }
  return { layout, manifest: layout.image(layers, { platform }) }
}

async function readErrorCode(response: Response): Promise<string> {
  const { errors } = (await response.json()) as { errors: { code: string }[] }
  return `${response.status} ${errors[0]?.code}`
}

test.serial('a pushed image is stored on the node and served byte for byte', async (t) => {
  await using registry = await TestRegistry.create()
  const { layout, manifest } = image()
  const bytes = layout.blobs.get(manifest.digest) ?? Buffer.alloc(0)
  const prematurePush = await registry.request('PUT', 'shop/app/manifests/1', { body: bytes })
  t.is(await readErrorCode(prematurePush), '404 MANIFEST_BLOB_UNKNOWN')
  const blobs = [...layout.blobs.values()].filter((blob) => blob !== bytes)
  await registry.send('shop/app', blobs)
  t.deepEqual(await registry.tags(), [])
  const put = (): Promise<Response> =>
    registry.request('PUT', 'shop/app/manifests/1', { body: bytes })
  const [pushed, again] = await Promise.all([put(), put()])
  t.is(pushed.status, 201, await pushed.text())
  t.is(again.status, 201, await again.text())
  t.is(pushed.headers.get('docker-content-digest'), manifest.digest)
  t.is(pushed.headers.get('location'), `/v2/shop/app/manifests/${manifest.digest}`)
  t.deepEqual(await registry.tags(), ['shop/app:1'])
  const { layerDirectories } = await registry.store.ensure('shop/app:1')
  t.is(layerDirectories.length, 2, 'the image can be run')

  for (const reference of ['1', manifest.digest]) {
    const response = await registry.request('GET', `shop/app/manifests/${reference}`)
    t.is(response.headers.get('content-type'), MEDIA_TYPES.manifest)
    t.deepEqual(Buffer.from(await response.arrayBuffer()), Buffer.from(bytes))
  }
  const forged = new Layout()
  forged.image([{ blob: Buffer.from('no tar'), tar: baseLayer, type: MEDIA_TYPES.layer }])
  await registry.send('forged', forged.blobs.values())
  const body = [...forged.blobs.values()].at(-1) ?? ''
  t.is(
    await readErrorCode(await registry.request('PUT', 'forged/manifests/1', { body })),
    '400 MANIFEST_INVALID',
  )

  const path = `other/name/blobs/${sha256(baseLayer)}`
  const head = await registry.request('HEAD', path)
  t.is(head.headers.get('content-length'), String(baseLayer.length))
  const readRange = async (Range: string): Promise<readonly [number, string | null, string]> => {
    const response = await registry.request('GET', path, { headers: { Range } })
    return [response.status, response.headers.get('content-range'), await response.text()]
  }
  const size = baseLayer.length
  t.deepEqual(await readRange('bytes=0-7'), [206, `bytes 0-7/${size}`, 'etc/name'])
  t.deepEqual(await readRange(`bytes=4-7`), [206, `bytes 4-7/${size}`, 'name'])
  t.is((await readRange(`bytes=${size - 3}-`))[1], `bytes ${size - 3}-${size - 1}/${size}`)
  t.is((await readRange('bytes=-5'))[1], `bytes ${size - 5}-${size - 1}/${size}`)
  t.deepEqual(await readRange(`bytes=${size}-`), [416, `bytes */${size}`, ''])
  t.is(
    await readErrorCode(await registry.request('GET', 'x/manifests/none')),
    '404 MANIFEST_UNKNOWN',
  )
  t.is(
    await readErrorCode(await registry.request('GET', `x/manifests/${sha256(baseLayer)}`)),
    '404 MANIFEST_UNKNOWN',
  )
  t.is(await readErrorCode(await registry.request('GET', `x/blobs/sha256:0`)), '404 BLOB_UNKNOWN')
  t.is(await readErrorCode(await registry.request('DELETE', path)), '405 UNSUPPORTED')
})

test.serial('an interrupted upload can be resumed or cancelled', async (t) => {
  await using registry = await TestRegistry.create()
  const started = await registry.request('POST', 'app/blobs/uploads/')
  t.is(started.status, 202)
  const location = started.headers.get('location') ?? ''
  const client = connect(PORT, HOST)
  const headers = `Host: ${HOST}\r\nAuthorization: Bearer ${registry.password}\r\nContent-Length: 9`
  client.write(`PATCH ${location} HTTP/1.1\r\n${headers}\r\n\r\n0123`)
  const range = async (): Promise<string | null> =>
    (await registry.request('GET', location)).headers.get('range')
  while ((await range()) !== '0-3') await sleep(5)
  client.destroy()
  const patch = async (start: number, body: string): Promise<Response> => {
    const end = start + body.length - 1
    return await registry.request('PATCH', location, {
      body,
      headers: { 'Content-Range': `${start}-${end}` },
    })
  }
  let next = await patch(4, '4567')
  // The server may not have noticed yet that the first client has disconnected.
  while (next.status === 416) next = await patch(4, '4567')
  t.is(next.headers.get('range'), '0-7')
  t.is(await readErrorCode(await patch(3, 'xx')), '416 BLOB_UPLOAD_INVALID')
  const digest = sha256(Buffer.from('0123456789'))
  const finished = await registry.request('PUT', `${location}?digest=${digest}`, { body: '89' })
  t.is(finished.status, 201)
  t.is(await (await registry.request('GET', `app/blobs/${digest}`)).text(), '0123456789')
  t.is(await readErrorCode(await registry.request('GET', location)), '404 BLOB_UPLOAD_UNKNOWN')
  const mounted = await registry.request('POST', `b/blobs/uploads/?mount=${digest}&from=app`)
  t.is(mounted.headers.get('location'), `/v2/b/blobs/${digest}`)
  t.is(
    (await registry.request('POST', `b/blobs/uploads/?mount=${sha256(appLayer)}&from=a`)).status,
    202,
  )

  const wrong = await registry.request('POST', `app/blobs/uploads/?digest=${digest}`, {
    body: 'other',
  })
  t.is(await readErrorCode(wrong), '400 DIGEST_INVALID')
  const other = (await registry.request('POST', 'app/blobs/uploads/')).headers.get('location') ?? ''
  t.is((await registry.request('DELETE', other)).status, 204)
  t.is((await registry.request('DELETE', other)).status, 404)
})

test.serial(
  'uploaded blobs survive a restart, and are removed if no manifest follows',
  async (t) => {
    const clock = new ManualClock()
    await using registry = await TestRegistry.create({ clock })
    const { layout, manifest } = image()
    const bytes = layout.blobs.get(manifest.digest) ?? Buffer.alloc(0)
    await registry.send('app', layout.blobs.values())
    await registry.stop()
    await registry.start({ clock })
    t.is((await registry.request('HEAD', `app/blobs/${sha256(appLayer)}`)).status, 200)
    t.is((await registry.request('PUT', 'app/manifests/1', { body: bytes })).status, 201)

    await registry.send('app', [Buffer.from('no image')])
    const path = `app/blobs/${sha256(Buffer.from('no image'))}`
    await clock.advance(IDLE_TIMEOUT_MS - COLLECTION_INTERVAL_MS)
    t.is((await registry.request('HEAD', path)).status, 200)
    for (
      let passedMs = 0;
      passedMs < 2 * COLLECTION_INTERVAL_MS;
      passedMs += COLLECTION_INTERVAL_MS
    ) {
      while (clock.pending === 0) await sleep(1)
      await clock.advance(COLLECTION_INTERVAL_MS)
    }
    while ((await registry.request('HEAD', path)).status === 200) await sleep(5)
    t.is((await registry.request('HEAD', `app/blobs/${sha256(appLayer)}`)).status, 200)
  },
)

test.serial('a node with 10,000 images rejects further pushes', async (t) => {
  await using registry = await TestRegistry.create()
  await registry.stop()
  const addImages = Array.from({ length: 10_000 }, (_, index) => sha256(json(index)))
  const table = await TagTable.open(
    { clock: new ManualClock(), log: silentLogger },
    `${registry.path}/images`,
    () => t.fail('the table is damaged'),
  )
  await table.write(() => ({ addImages, addNameless: addImages }))
  await registry.start()
  const { layout, manifest } = image('amd64')
  const body = layout.blobs.get(manifest.digest) ?? ''
  const response = await registry.request('PUT', 'app/manifests/1', { body })
  t.regex(await response.text(), /this node has reached the limit of 10000; remove some/)
})

test.serial('abandoned uploads are evicted to make room for new ones', async (t) => {
  await using registry = await TestRegistry.create()
  const { uploads } = registry.store.endpoint
  const first = await uploads.begin()
  const second = await uploads.begin()
  await uploads.append(first, [Buffer.from('x')] as unknown as AsyncIterable<Uint8Array>)
  for (let count = 2; count <= UPLOADS_MAX; count++) await uploads.begin()
  t.is(uploads.sizeOf(second), undefined)
  t.is(uploads.sizeOf(first), 1)
  t.is((await registry.request('POST', 'app/blobs/uploads/')).status, 202)
})

test.serial('a multi-platform image becomes one image, regardless of push order', async (t) => {
  await using registry = await TestRegistry.create()
  const images = ['amd64', 'arm64', 'riscv64'].map(image)
  for (const { layout, manifest } of images) {
    await registry.send('app', layout.blobs.values())
    const body = layout.blobs.get(manifest.digest) ?? ''
    const { status } = await registry.request('PUT', `app/manifests/${manifest.digest}`, { body })
    t.is(status, 201)
  }
  t.deepEqual(await registry.tags(), ['<none>', '<none>', '<none>'])
  const statement = json({
    schemaVersion: 2,
    mediaType: MEDIA_TYPES.manifest,
    config: { mediaType: MEDIA_TYPES.config, digest: sha256(Buffer.from('{}')), size: 2 },
    layers: [
      { mediaType: 'application/vnd.in-toto+json', digest: sha256(Buffer.from('x')), size: 1 },
    ],
  })
  const accepted = await registry.request('PUT', `app/manifests/${sha256(statement)}`, {
    body: statement,
  })
  t.is(accepted.headers.get('warning'), '299 - "attestations are not stored"')
  const served = await registry.request('GET', `app/manifests/${sha256(statement)}`)
  t.deepEqual(Buffer.from(await served.arrayBuffer()), statement)

  const architectures = ['amd64', 'arm64', 'riscv64']
  const entries = images.map(({ manifest }, index) => {
    return { ...manifest, platform: { os: 'linux', architecture: architectures[index] } }
  })
  const attestation = {
    mediaType: MEDIA_TYPES.manifest,
    digest: sha256(statement),
    size: statement.length,
    platform: { os: 'unknown', architecture: 'unknown' },
    annotations: { 'vnd.docker.reference.type': 'attestation-manifest' },
  }
  const index = json({
    schemaVersion: 2,
    mediaType: MEDIA_TYPES.index,
    manifests: [...entries, attestation],
  })
  t.is((await registry.request('PUT', 'app/manifests/1', { body: index })).status, 201)
  t.deepEqual(await registry.tags(), ['app:1'])
  t.is((await registry.store.resolve('app:1'))?.platforms.length, 3)

  const wrong = await registry.request('PUT', `app/manifests/${sha256(appLayer)}`, { body: index })
  t.is(await readErrorCode(wrong), '400 MANIFEST_INVALID')
  const artifact = json({ schemaVersion: 2, config: { mediaType: 'text/plain' }, layers: [] })
  t.is(
    await readErrorCode(await registry.request('PUT', 'app/manifests/2', { body: artifact })),
    '400 MANIFEST_INVALID',
  )
  t.is(
    await readErrorCode(await registry.request('PUT', 'App/manifests/2', { body: index })),
    '400 MANIFEST_INVALID',
  )
})

test.serial('repositories and tags are paginated, and images can be deleted', async (t) => {
  await using registry = await TestRegistry.create()
  const names = ['web:1', 'web:2', 'web:3', 'shop/app:1', 'ghcr.io/x/y:1', 'reg.test:5000/z:1']
  await load(registry.store, dockerArchive(names, [baseLayer]))
  const pages = async (path: string): Promise<unknown[]> => {
    const found: unknown[] = []
    for (let next = path; next !== '';) {
      const response = await registry.request('GET', next)
      found.push(await response.json())
      next = /^<(.*)>; rel="next"$/.exec(response.headers.get('link') ?? '')?.[1] ?? ''
    }
    return found
  }
  const all = ['ghcr.io/x/y', 'shop/app', 'web']
  t.deepEqual(await pages('_catalog'), [{ repositories: all }])
  t.deepEqual(await pages('_catalog?n=2'), [
    { repositories: all.slice(0, 2) },
    { repositories: all.slice(2) },
  ])
  t.deepEqual(await pages('library/web/tags/list?n=2'), [
    { name: 'library/web', tags: ['1', '2'] },
    { name: 'library/web', tags: ['3'] },
  ])
  t.is(await readErrorCode(await registry.request('GET', 'none/tags/list')), '404 NAME_UNKNOWN')

  const mirrored = await registry.request('HEAD', 'x/y/manifests/1?ns=ghcr.io')
  const digest = mirrored.headers.get('docker-content-digest') ?? ''
  t.is((await registry.store.find('web:1'))?.digest, digest)
  t.is((await registry.request('HEAD', 'z/manifests/1?ns=reg.test:5000')).status, 200)
  t.is((await registry.request('DELETE', 'web/manifests/2')).status, 202)
  t.is((await registry.request('DELETE', 'web/manifests/2')).status, 404)
  t.is((await registry.request('DELETE', `web/manifests/${digest}`)).status, 202)
  t.deepEqual(await registry.tags(), ['ghcr.io/x/y:1', 'reg.test:5000/z:1', 'shop/app:1'])
  t.is((await registry.request('DELETE', `web/manifests/${digest}`)).status, 404)
})

test.serial(
  'pushing requires a password; users who may save images can pull without one',
  async (t) => {
    await using registry = await TestRegistry.create()
    await load(registry.store, dockerArchive(['web:1'], [baseLayer]))
    const none = await fetch(`http://${HOST}:${PORT}/v2/`)
    t.is(none.status, 401)
    const challenge = `Bearer realm="http://${HOST}:${PORT}/token",service="skein"`
    t.is(none.headers.get('www-authenticate'), challenge)
    const tokenFor = async (headers: Record<string, string>): Promise<Response> =>
      await fetch(`http://${HOST}:${PORT}/token?scope=repository:web:pull,push`, { headers })
    const { token } = (await (await tokenFor({})).json()) as { token: string }
    const local = { headers: { Authorization: `Bearer ${token}` } }
    t.is((await registry.request('GET', 'web/manifests/1', local)).status, 200)
    const denied = await registry.request('POST', 'web/blobs/uploads/', local)
    t.is(denied.status, 403)
    t.regex(
      await denied.text(),
      /pushing requires a password; log in: skein registry password \| docker login 127/,
    )

    for (const access of ['read', 'none'] as const) {
      registry.caller = { user: 'bob', access, isSelf: false }
      t.is((await registry.request('GET', 'web/manifests/1', local)).status, 401)
      t.regex(
        await (await tokenFor({})).text(),
        /user bob: pulling requires root, membership of the skein group, or a password/,
      )
    }
    const basic = (password: string): { Authorization: string } => {
      return { Authorization: `Basic ${btoa(`any:${password}`)}` }
    }
    t.like(await (await tokenFor(basic(registry.password))).json(), { token: registry.password })
    t.is((await tokenFor(basic('guess'))).status, 401)
    t.is(
      (await registry.request('POST', 'web/blobs/uploads/', { headers: basic(registry.password) }))
        .status,
      202,
    )

    const { server, password } = registry
    t.is(await server.password('ann', { isNew: false }), password)
    const other = await server.password('ci', { isNew: false })
    registry.password = await server.password('ann', { isNew: true })
    t.is((await registry.request('GET', '/v2/')).status, 200)
    t.is((await registry.request('GET', '/v2/', { headers: basic(other) })).status, 200)
    t.regex(
      await (await registry.request('GET', '/v2/', { headers: basic(password) })).text(),
      /invalid or rotated password/,
    )
    const error = await t.throwsAsync(server.password('a b', { isNew: false }))
    t.true(isSwarmError(error, 'INVALID_ARGUMENT'))
    await registry.stop()
    await registry.start()
    t.is(
      (await registry.request('GET', '/v2/', { headers: basic(other) })).status,
      200,
      'after a restart',
    )
  },
)

test.serial('a web page cannot pull with the permissions of the browser’s user', async (t) => {
  await using registry = await TestRegistry.create()
  const local = { Authorization: 'Bearer local' }
  const rawRequestStatus = (header: string): Promise<string> =>
    new Promise((done) => {
      const client = connect(PORT, HOST)
      client.once('data', (data) => {
        client.destroy()
        done(data.toString().slice(9, 12))
      })
      client.write(`GET /v2/ HTTP/1.1\r\nAuthorization: Bearer local\r\n${header}\r\n\r\n`)
    })
  t.is((await registry.request('GET', '/v2/', { headers: local })).status, 200)
  t.is(await rawRequestStatus(`Host: ${HOST}:5000`), '200')
  t.is(await rawRequestStatus('Host: evil.test:5000'), '401')
  t.is(await rawRequestStatus(`Host: ${HOST}:5000\r\nSec-Fetch-Site: cross-site`), '401')
})

function occupyPort(): Promise<Server> {
  const server = createServer()
  return new Promise((done) => server.listen(PORT, HOST, () => done(server)))
}

test.serial(
  'the endpoint binds its address once it is free, and releases it if a service publishes the port',
  async (t) => {
    const other = await occupyPort()
    await using registry = await TestRegistry.create()
    const { server } = registry
    t.regex(
      server.problem ?? '',
      /:5000: the address is in use by another program; .*--registry-listen 127.0.0.1:5001/,
    )
    other.close()
    const waitForProblemState = async (expected: boolean): Promise<string> => {
      while ((server.problem !== undefined) !== expected) await sleep(20)
      return server.problem ?? ''
    }
    await waitForProblemState(false)
    t.is((await registry.request('GET', '/v2/')).status, 200)

    const { fixture } = registry
    if (fixture === undefined) throw new Error('no fixture')
    const ports = { Ports: [{ Protocol: 'tcp', TargetPort: 80, PublishedPort: PORT }] }
    t.is((await createService(fixture, { Name: 'registry', EndpointSpec: ports })).status, 201)
    const [service] = fixture.swarm.store.list('services')
    if (service === undefined) throw new Error('no service')
    const { id, meta } = service
    const port = {
      protocol: 'tcp',
      targetPort: 80,
      publishedPort: PORT,
      publishMode: 'ingress',
    } as const
    const object = { ...service, endpoint: { mode: 'vip', ports: [port], virtualAddresses: [] } }
    const update = { type: 'update', table: 'services', object, version: meta.version } as const
    await fixture.swarm.proposer.propose([update as never])
    t.regex(await waitForProblemState(true), /service registry publishes port 5000/)
    ;(await occupyPort()).close()
    const version = fixture.swarm.store.get('services', id)?.meta.version ?? 0
    await fixture.swarm.proposer.propose([{ type: 'remove', table: 'services', id, version }])
    await waitForProblemState(false)
    t.is((await registry.request('GET', '/v2/')).status, 200)
  },
)
