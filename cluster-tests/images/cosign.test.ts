/** Signs images with the real cosign, in Debian's `docker-registry` and in a node's registry. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import test from 'ava'
import { SKEIN, api, run, skeinOk } from '../../scripts/daemon-process.ts'
import type { CommandResult, Daemon } from '../../scripts/daemon-process.ts'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { Lazy } from '../../src/base/lazy.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { NAME_ANNOTATION } from '../../src/image/archives/archive-images.ts'
import { MEDIA_TYPES } from '../../src/image/oci/oci-document.ts'
import { Layout } from '../../src/image/testing/image-fixtures.ts'
import { baseLayer } from '../../src/image/testing/store-helpers.ts'
import { Cosign } from '../harness/cosign.ts'
import { PASSWORD, USER, startRegistry } from '../harness/registry.ts'
import { TestSwarm } from '../harness/swarm.ts'

const EXTERNAL = '127.232.0.9:5000'
const BUILT_IN = '127.232.0.1:5000'
const FORMATS = ['bundle', 'simple'] as const

const cosignTest = testRequiring('cosign', 'docker-registry').serial
const cleanup = new AsyncDisposableStack()
test.after.always(() => cleanup.disposeAsync())

/** A manager that may use registries, and a worker that may not. */
const shared = new Lazy(async () => {
  const online = { env: { SKEIN_OFFLINE: 'false', SKEIN_REGISTRY_LISTEN: BUILT_IN } }
  const swarm = cleanup.use(new TestSwarm(2, 232, [online]))
  const { directory } = swarm
  cleanup.use(await startRegistry(join(directory, 'registry'), EXTERNAL))
  const [cosign] = await Promise.all([Cosign.create(directory, directory), swarm.start()])
  const [publicKey] = await Promise.all([cosign.generateKey('ci'), swarm.form(1)])
  const [manager, worker] = [swarm.node(0), swarm.node(1)]
  const password = await skeinOk(manager, 'registry', 'password')
  const auths = {
    [EXTERNAL]: { auth: btoa(`${USER}:${PASSWORD}`) },
    [BUILT_IN]: { auth: btoa(`any:${password}`) },
  }
  writeFileSync(join(directory, 'config.json'), JSON.stringify({ auths }))
  const attempt = (daemon: Daemon, ...args: string[]): Promise<CommandResult> =>
    run(SKEIN, ['--host', `unix://${daemon.socket}`, ...args], {
      env: { DOCKER_CONFIG: directory },
    })
  const ok = async (daemon: Daemon, ...args: string[]): Promise<string> => {
    const { code, stdout, stderr } = await attempt(daemon, ...args)
    if (code !== 0) throw new Error(`skein ${args.join(' ')}\n${stdout}${stderr}`)
    return stdout
  }
  return { swarm, directory, cosign, publicKey, manager, worker, attempt, ok }
})

cosignTest('cosign signs in the built-in registry, and the signatures travel on', async (t) => {
  const { directory, cosign, manager, worker, ok } = await shared.get()
  // The manager deletes the compressed layer of this image, which is not signed yet.
  const layout = new Layout()
  const blob = gzipSync(baseLayer, { level: 0 })
  const root = layout.image([{ tar: baseLayer, blob, type: MEDIA_TYPES.gzipLayer }])
  const archive = join(directory, 'tool.tar')
  writeFileSync(archive, layout.tar([{ ...root, annotations: { [NAME_ANNOTATION]: 'tool:1' } }]))
  await ok(manager, 'image', 'load', '--input', archive)
  for (const format of FORMATS) {
    await cosign.sign(`${BUILT_IN}/tool:1`, 'ci', format)
    t.true((await cosign.verify(`${BUILT_IN}/tool:1`, 'ci', format)).includes(root.digest))
  }
  t.like(await api(manager.socket, 'GET', '/images/json'), { length: 1 })

  const name = `${EXTERNAL}/tool:1`
  await ok(manager, 'image', 'load', '--input', archive)
  await ok(manager, 'image', 'tag', 'tool:1', name)
  t.regex(await ok(manager, 'image', 'push', name), /Pushed 2 cosign signatures/)
  for (const format of FORMATS)
    t.true((await cosign.verify(name, 'ci', format)).includes(root.digest))

  // `cosign save` keeps only the simple signature.
  const saved = join(directory, 'saved')
  await cosign.run('save', '--allow-http-registry', '--dir', saved, name)
  await run('tar', ['-C', saved, '-cf', archive, '.'])
  const loaded = await ok(worker, 'image', 'load', '--input', archive)
  t.regex(loaded, /^Loaded 1 cosign signature\nLoaded image ID: \S+\n$/)
  t.regex(await ok(worker, 'image', 'pull', name), /Pulled 2 cosign signatures/)
})

cosignTest(
  'an offline worker runs images that the listed key has signed, and no others',
  async (t) => {
    const { swarm, directory, cosign, publicKey, manager, attempt, ok } = await shared.get()
    const policy = join(directory, 'policy.json')
    writeFileSync(
      policy,
      JSON.stringify({ admission: { signatures: { 'cosign-keys': [publicKey] } } }),
    )
    await Promise.all([ok(manager, 'policy', 'apply', policy), cosign.generateKey('other')])
    const flags = ['--detach', '--with-registry-auth', '--constraint', 'node.role==worker']
    for (const format of FORMATS) {
      const name = `${EXTERNAL}/${format}:1`
      const output = join(directory, `${format}.tar`)
      await makeDemoImage({ output, tag: name, content: Buffer.from(format) })
      await ok(manager, 'image', 'load', '--input', output)
      await ok(manager, 'image', 'push', name)
      const create = ['service', 'create', ...flags, '--name', format, name]
      await cosign.sign(name, 'other', format)
      const refused = await attempt(manager, ...create)
      t.is(refused.code, 1)
      t.regex(refused.stderr, /its cosign signature does not match any key in the policy/)
      await cosign.sign(name, 'ci', format)
      await ok(manager, ...create)
    }
    await swarm.untilRunning(manager, FORMATS.length)
  },
)
