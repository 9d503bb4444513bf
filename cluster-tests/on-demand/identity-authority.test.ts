/** Checks who can obtain SPIFFE identities and what revocation does, with real daemons. */
import { skeinOk, until } from '../../scripts/daemon-process.ts'
import { defined } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { unpack } from '../../src/store/message-pack.ts'
import { findFilesContaining } from '../harness/disk-search.ts'
import {
  isInBundle,
  readableRootKeys,
  requestCertificate,
  startIdentityService,
  withMember,
} from '../harness/identity-authority.ts'
import { TestSwarm } from '../harness/swarm.ts'
import { fetchIdentity } from '../harness/workload-api.ts'

testRequiring('root', 'namespaces').serial(
  'a worker gets only its own identities, and loses them when it is revoked',
  async (t) => {
    await using swarm = new TestSwarm(3, 240)
    const [manager, worker, stolen] = [swarm.node(0), swarm.node(1), swarm.node(2)]
    await swarm.start()
    await swarm.form(1)
    await swarm.tolerateSlowStarts()
    await swarm.loadImage()
    await skeinOk(manager, 'identity', 'update', '--trust-domain', 'example.org')
    const [web, db] = await Promise.all([
      startIdentityService(swarm, 'web', worker),
      startIdentityService(swarm, 'db', stolen),
    ])

    const loot = await withMember(stolen, async (member) => {
      t.deepEqual(readableRootKeys(member), [])
      t.is(await requestCertificate(member, web.ID), undefined)
      return await requestCertificate(member, db.ID)
    })
    const stolenCertificate = defined(loot, "the certificate of the worker's own task")
    t.is(stolenCertificate.subjectAltName, 'URI:spiffe://example.org/db')
    t.true(await isInBundle(manager, stolenCertificate))

    const contents = (await withMember(manager, readableRootKeys)) ?? []
    const privateKeys = contents.flatMap((content) =>
      Object.values<Uint8Array>(Object(unpack(content))),
    )
    t.is(privateKeys.length, 4)
    t.not(findFilesContaining('Skein identity root', stolen.dataDirectory).length, 0)
    for (const key of privateKeys)
      t.deepEqual(findFilesContaining(Buffer.from(key), swarm.directory), [])

    await swarm.untilReady(manager, 3)
    await stolen.kill()
    const before = await fetchIdentity(web)
    t.regex(await skeinOk(manager, 'node', 'revoke', 'n3'), /Rotated the identity authority/)
    t.false(await isInBundle(manager, stolenCertificate))
    t.false(await isInBundle(manager, before.certificate))
    await until('a certificate from the new root', async () => {
      return await isInBundle(manager, (await fetchIdentity(web)).certificate)
    })
  },
)
