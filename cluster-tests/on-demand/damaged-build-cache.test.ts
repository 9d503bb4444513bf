/** Truncates each kind of file in the build cache. */
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { truncateFiles } from '../../src/base/testing/truncate-files.ts'
import { dockerOk, loadBase, sourceFolder } from '../builds/fixture.ts'
import { TestSwarm } from '../harness/swarm.ts'

const test = testRequiring('root', 'overlays', 'busybox', 'buildah', 'docker')

const KINDS = [
  'cache.json',
  'storage/*/images.json',
  'storage/*/layers.json',
  'storage/*/*containers.json',
  'storage/*-images/*/manifest',
  'storage/*-images/*/=*',
  'storage/{,*/}*.lock',
  'storage/*-layers/*.tar-split.gz',
  'storage/overlay/*/link',
  'storage/overlay/*/lower',
]

test('builds work again after a file of the cache was truncated or became outdated', async (t) => {
  await using swarm = new TestSwarm(1, 148)
  await swarm.start()
  const node = swarm.node(0)
  await loadBase(node, 'base:1')
  const source = (text: string): string =>
    sourceFolder(node, { Dockerfile: 'FROM base:1\nRUN echo a > /a\nCOPY text /', text })
  await dockerOk(node, 'build', source('first'))
  await until('the cache to be saved', () =>
    Promise.resolve(existsSync(`${node.dataDirectory}/build/cache.json`)),
  )
  await node.restart()
  t.regex(await dockerOk(node, 'build', source('intact')), /Using cache/, node.log())

  // The cache of 0.3.0 has no version, and may hold wrong layers.
  await node.kill('SIGTERM')
  const state = `${node.dataDirectory}/build/cache.json`
  writeFileSync(state, readFileSync(state, 'utf8').replace(/"version": ?\d+,/, ''))
  await node.start()
  t.notRegex(await dockerOk(node, 'build', source('intact')), /Using cache/)

  for (const kind of KINDS) {
    await node.kill('SIGTERM')
    truncateFiles(`${node.dataDirectory}/build/${kind}`)
    await node.start()
    await t.notThrowsAsync(dockerOk(node, 'build', source(kind)), kind)
  }
})
