import { randomBytes } from 'node:crypto'
import { readFileSync, statSync, writeFileSync } from 'node:fs'
import test from 'ava'
import { systemClock } from '../../../base/clock.ts'
import { silentLogger } from '../../../base/log.ts'
import { systemRandom } from '../../../base/random.ts'
import { ImageStore } from '../../image-store.ts'
import {
  toArray,
  dockerArchive,
  stream,
  buildTar,
  temporaryDirectory,
  type Member,
} from '../../testing/image-fixtures.ts'
import { PeerNetwork } from '../../testing/peer-network.ts'

const system = { clock: systemClock, log: silentLogger, random: systemRandom }

/** Two nodes, with a helper that loads multi-file images on the first. */
class NodePair implements AsyncDisposable {
  readonly network: PeerNetwork
  readonly a: ImageStore
  readonly b: ImageStore
  readonly #stack: AsyncDisposableStack

  private constructor(
    stack: AsyncDisposableStack,
    { network, a, b }: Pick<NodePair, 'network' | 'a' | 'b'>,
  ) {
    this.#stack = stack
    this.network = network
    this.a = a
    this.b = b
  }

  static async create(): Promise<NodePair> {
    const stack = new AsyncDisposableStack()
    const { path } = stack.use(await temporaryDirectory())
    const network = new PeerNetwork()
    const open = async (name: string): Promise<ImageStore> => {
      const peers = network.node(name)
      return stack.use(
        await ImageStore.open({ ...system, peers }, { directory: `${path}/${name}` }),
      )
    }
    return new NodePair(stack, { network, a: await open('a'), b: await open('b') })
  }

  async load(tag: string, members: readonly Member[]): Promise<void> {
    await toArray(this.a.load(stream(dockerArchive([tag], [buildTar(members)]))))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#stack.disposeAsync()
  }
}

const files: readonly Member[] = Array.from({ length: 100 }, (_, n) => ({
  path: `usr/file${n}`,
  content: randomBytes(1_000 + n * 600),
}))

/** Returns one of `files` with part of its content replaced. */
function modifiedFile(index: number): Member {
  const content = Buffer.from(files[index]?.content ?? '')
  randomBytes(5_000).copy(content, 20_000)
  return { path: `usr/file${index}`, content }
}

test('an update transfers only what has changed', async (t) => {
  await using nodes = await NodePair.create()
  await nodes.load('web:1', files)
  t.is((await nodes.b.ensure('web:1')).layerDirectories.length, 1)
  const fullBytes = nodes.network.totalBytes
  await nodes.load('web:2', files.with(77, modifiedFile(77)))
  await nodes.b.ensure('web:2')
  const update = nodes.network.totalBytes - fullBytes
  t.true(update < 0.01 * fullBytes, `${update} of ${fullBytes} bytes`)
})

test('a damaged local copy of the previous version does not corrupt the new one', async (t) => {
  await using nodes = await NodePair.create()
  await nodes.load('web:1', files)
  const [layer = ''] = (await nodes.b.ensure('web:1')).layerDirectories
  for (const index of [40, 76, 77, 78]) {
    const path = `${layer}/usr/file${index}`
    writeFileSync(path, randomBytes(statSync(path).size))
  }
  const update = files.with(77, modifiedFile(77))
  await nodes.load('web:2', update)
  const [newLayer = ''] = (await nodes.b.ensure('web:2')).layerDirectories
  for (const { path, content = '' } of update) {
    t.true(readFileSync(`${newLayer}/${path}`).equals(Buffer.from(content)), path)
  }
})

test('two images that share a layer can be fetched at once', async (t) => {
  await using nodes = await NodePair.create()
  const uniqueLayer = (name: string): Buffer => buildTar([{ path: 'name', content: name }])
  for (const name of ['app', 'job']) {
    await toArray(nodes.a.load(stream(dockerArchive([name], [buildTar(files), uniqueLayer(name)]))))
  }
  const [app, job] = await Promise.all([nodes.b.ensure('app'), nodes.b.ensure('job')])
  t.is(app.layerDirectories[0], job.layerDirectories[0])
  t.not(app.layerDirectories[1], job.layerDirectories[1])
})
