/** Earlier releases must ignore the signatures in archives and in their peers' responses. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { run, skeinOk } from '../../scripts/daemon-process.ts'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { signaturesPath } from '../../src/image/archives/archive-images.ts'
import { isDigest } from '../../src/image/oci/digest.ts'
import { TestSigner } from '../../src/image/testing/cosign-signatures.ts'
import { earlierRelease } from '../harness/releases.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

for (const release of ['0.1.0', '0.2.0'] as const) {
  const program = earlierRelease(release)
  const test = testUnless('need' in program ? program : firstMissing('skopeo')).serial

  test(`${release} fetches a signed image from a peer, and loads its archive`, async (t) => {
    if ('need' in program) return
    await using swarm = new TestSwarm(2, 233, [{ program }])
    const [old, current] = [swarm.node(0), swarm.node(1)]
    await swarm.start()
    await swarm.form(2)
    const archive = join(swarm.directory, 'hello.tar')
    const { digest } = await makeDemoImage({ output: archive, tag: IMAGE })
    assert(isDigest(digest))
    const signatures = [new TestSigner('ci').bundle(digest)]
    writeFileSync(join(swarm.directory, 'signatures.json'), JSON.stringify(signatures))
    const rename = `--transform=s,.*,${signaturesPath(digest)},`
    await run('tar', ['-C', swarm.directory, '-rf', archive, rename, 'signatures.json'])
    t.regex(
      await skeinOk(current, 'image', 'load', '--input', archive),
      /Loaded 1 cosign signature/,
    )
    await skeinOk(current, 'service', 'create', '--detach', '--mode', 'global', IMAGE)
    await swarm.untilRunning(current, 2)

    await skeinOk(current, 'image', 'save', '--output', archive, IMAGE)
    t.true((await run('tar', ['-tf', archive])).stdout.includes(signaturesPath(digest)))
    t.is(await skeinOk(old, 'image', 'load', '--input', archive), `Loaded image: ${IMAGE}`)
    for (const format of ['docker-archive', 'oci-archive']) {
      const { code, stderr } = await run('skopeo', ['inspect', `${format}:${archive}`])
      t.is(code, 0, stderr)
    }
  })
}
