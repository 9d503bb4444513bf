/**
 * A member in its own process, for tests that kill or suspend it. The arguments are its seed and
 * port, the other member's seed and address, its liveness timeout in milliseconds, and its format.
 */
import { nodeKey } from '../../identity/node-key.ts'
import { loopbackMesh } from './swarm.ts'
import { unchecked } from '../../base/testing/mesh-methods.ts'

const [seed = '', port = '', otherSeed = '', otherAddress = '', deadAfterMs = '', format = ''] =
  process.argv.slice(2)
const mesh = await loopbackMesh({
  privateKeySeed: Buffer.from(seed, 'hex'),
  listenAddresses: [`/ip4/127.0.0.1/tcp/${port}`],
  format: Number(format),
  timers: { deadAfterMs: Number(deadAfterMs) },
})
mesh.handle(unchecked('pid'), () => Promise.resolve(process.pid))
const { nodeId, peerId } = nodeKey(Buffer.from(otherSeed, 'hex'))
mesh.setMembers([{ nodeId, peerId, addresses: [otherAddress] }])
process.stdout.write(`${JSON.stringify(mesh.self)}\n`)
