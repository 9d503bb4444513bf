/**
 * A stand-in for Docker Hub on one of a set of simulated hosts, which have no route out. Daemons
 * reach it under Docker Hub's real name, through their own `/etc/hosts` and certificate authority.
 */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { connect, type Server } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createServer } from 'node:tls'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { at, defined } from '../../src/base/assert.ts'
import { MEDIA_TYPES } from '../../src/image/oci/oci-document.ts'
import { hostPlatform } from '../../src/image/oci/platform.ts'
import { HUB_HOST } from '../../src/image/registry/endpoints.ts'
import { Layout } from '../../src/image/testing/image-fixtures.ts'
import { TestRegistry } from '../../src/image/testing/test-registry.ts'
import { TestHosts } from './hosts.ts'
import type { LayerImage } from './program-images.ts'
import type { DaemonSettings } from './swarm.ts'

const WITH_HOSTS_FILE = 'mount --bind "$0" /etc/hosts && exec "$@"'

export class StandInHub implements AsyncDisposable {
  readonly registry: TestRegistry
  readonly #hosts: TestHosts
  readonly #directory = mkdtempSync(join(tmpdir(), 'skein-hub-'))
  readonly #cleanup = new AsyncDisposableStack()

  private constructor(hosts: TestHosts, registry: TestRegistry) {
    this.#hosts = hosts
    this.registry = this.#cleanup.use(registry)
    this.#cleanup.defer(() => rmSync(this.#directory, { recursive: true }))
  }

  /** Starts the stand-in on the last of `hosts`. */
  static async start(hosts: TestHosts): Promise<StandInHub> {
    const hub = new StandInHub(hosts, await TestRegistry.start())
    const last = hosts.names.length - 1
    const names = `127.0.0.1 localhost\n${at(hosts.addresses, last)} ${HUB_HOST}\n`
    writeFileSync(hub.#path('hosts'), names)
    hub.#serve(await listenIn(at(hosts.names, last)))
    return hub
  }

  /** The path of the certificate that clients have to trust. */
  get certificate(): string {
    return this.#path('hub.crt')
  }

  /** The settings of a daemon on the host `index` that is online and trusts the stand-in. */
  settings(index: number): DaemonSettings {
    const network = TestHosts.inside(at(this.#hosts.names, index))
    return {
      wrapper: [...network, 'unshare', '--mount', 'sh', '-c', WITH_HOSTS_FILE, this.#path('hosts')],
      env: {
        SKEIN_OFFLINE: 'false',
        NODE_EXTRA_CA_CERTS: this.certificate,
        NO_PROXY: HUB_HOST,
      },
    }
  }

  /** The variables of a daemon that uses the stand-in as a mirror, and so needs no mount namespace. */
  mirrorVariables(): Record<string, string> {
    const address = at(this.#hosts.addresses, this.#hosts.addresses.length - 1)
    return {
      SKEIN_OFFLINE: 'false',
      SKEIN_REGISTRY_MIRROR: `https://${address}`,
      NODE_EXTRA_CA_CERTS: this.certificate,
      NO_PROXY: address,
    }
  }

  /** Publishes a demo image with its own layer, behind an index as on Docker Hub. */
  async publish(path: string, tag: string): Promise<void> {
    const directory = mkdtempSync(this.#path('image-'))
    const output = join(directory, 'image.tar')
    const { digest } = await makeDemoImage({ output, content: Buffer.from(`${path}:${tag}`) })
    execFileSync('tar', ['-xf', output, '-C', directory])
    const layout = new Layout()
    const blobs = join(directory, 'blobs/sha256')
    const entries = readdirSync(blobs).map((name) =>
      layout.add(MEDIA_TYPES.manifest, readFileSync(join(blobs, name))),
    )
    const manifest = defined(
      entries.find((entry) => entry.digest === digest),
      'the manifest',
    )
    const root = layout.index([{ ...manifest, platform: hostPlatform() }])
    this.registry.add(path, tag, { layout, root })
  }

  /** Publishes an image with one layer, under a name such as `postgres:15` or `oven/bun:1`. */
  publishLayer(name: string, { tar, config }: LayerImage): void {
    const [path = '', tag = 'latest'] = name.split(':')
    const layout = new Layout()
    const manifest = layout.image([{ blob: tar, tar, type: MEDIA_TYPES.layer }], { config })
    const root = layout.index([{ ...manifest, platform: hostPlatform() }])
    this.registry.add(path.includes('/') ? path : `library/${path}`, tag, { layout, root })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#cleanup.disposeAsync()
  }

  #path(name: string): string {
    return join(this.#directory, name)
  }

  /** Terminates TLS on `listener` and forwards the connections to the registry. */
  #serve(listener: Server): void {
    const [key, cert] = [this.#path('hub.key'), this.certificate]
    const newKey = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-days', '2']
    const names = `DNS:${HUB_HOST},IP:${this.#hosts.addresses.at(-1)}`
    const subject = ['-subj', `/CN=${HUB_HOST}`, '-addext', `subjectAltName=${names}`]
    const files = ['-keyout', key, '-out', cert]
    execFileSync('openssl', ['req', '-x509', ...newKey, ...subject, ...files], { stdio: 'pipe' })
    const { hostname, port } = new URL(`http://${this.registry.host}`)
    const server = createServer({ key: readFileSync(key), cert: readFileSync(cert) }, (client) => {
      const upstream = connect(Number(port), hostname)
      client.on('error', () => upstream.destroy())
      upstream.on('error', () => client.destroy())
      client.pipe(upstream).pipe(client)
    })
    server.listen(listener)
    this.#cleanup.defer(() => void server.close())
  }
}

async function listenIn(namespace: string): Promise<Server> {
  const script = join(import.meta.dirname, 'hub-listener.ts')
  const [file, ...args] = [...TestHosts.inside(namespace), process.execPath, script]
  const child = spawn(file, args, { stdio: ['ignore', 'inherit', 'inherit', 'ipc'] })
  const [, listener] = (await once(child, 'message')) as [unknown, Server]
  return listener
}
