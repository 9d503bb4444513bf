/** Real image stores behind the API, and unsigned bundles of their images. */
import { execFileSync } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import type { ExecutionContext } from 'ava'
import { startFixture } from '../../../../api/testing/fixture.ts'
import { at } from '../../../../base/assert.ts'
import { ApiClient } from '../../../../client/connection.ts'
import { ImageStore } from '../../../../image/image-store.ts'
import { hostPlatform } from '../../../../image/oci/platform.ts'
import { buildTar, temporaryDirectory } from '../../../../image/testing/image-fixtures.ts'
import { PeerNetwork } from '../../../../image/testing/peer-network.ts'
import { BundleFile } from '../bundle-file.ts'
import { BundleWriter } from '../bundle-writer.ts'
import { verifyContent, type BundleContent } from '../content.ts'
import { packContent, type ContentRequest } from '../pack-content.ts'

interface TestNode {
  readonly images: ImageStore
  readonly client: ApiClient
  readonly directory: string
}

export interface Bundle {
  readonly file: BundleFile
  readonly content: BundleContent
}

const WEB = [{ reference: 'web:1', platforms: [] }]

export async function startNode(
  t: ExecutionContext,
  { network = new PeerNetwork(), platform = hostPlatform(), diskSize = '' } = {},
): Promise<TestNode> {
  const stack = new AsyncDisposableStack()
  t.teardown(() => stack.disposeAsync())
  const { path: directory } = stack.use(await temporaryDirectory())
  if (diskSize !== '') {
    execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${diskSize}`, 'skein-bundle-test', directory])
    stack.defer(() => void execFileSync('umount', ['-l', directory]))
  }
  const fixture = await startFixture({ imagePacks: () => images.packs.get() })
  const components = { ...fixture.components, peers: network.node(directory) }
  const { clock, log, random, peers } = components
  const images = await ImageStore.open({ clock, log, random, peers }, { directory, platform })
  stack.use(images)
  stack.defer(() => fixture.close())
  return { images, directory, client: new ApiClient(`unix://${fixture.socketPath}`, 'bundle') }
}

export async function create(
  { client, directory }: TestNode,
  request: Partial<ContentRequest> = {},
): Promise<Bundle> {
  const path = `${directory}/${randomUUID()}.skein`
  await using writer = await BundleWriter.create(path)
  const { content } = await packContent(writer, { client, images: WEB, ...request })
  await writer.finish({ manifest: Buffer.from('m'), signature: Buffer.from('s') })
  const file = await BundleFile.open(path)
  await verifyContent(file, content)
  return { file, content }
}

export function layerOf(content: Uint8Array): Buffer {
  return buildTar([{ path: 'file', content }])
}

export function edited(bytes: Buffer, position: number): Buffer {
  return Buffer.from(bytes).fill('edit', position, position + 4)
}

export function digestOf({ content }: Bundle): string {
  return at(content.images, 0).digest
}
