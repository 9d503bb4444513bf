/** Connects two meshes and closes them, after which nothing should keep this process alive. */
import { connectAll, waitUntilConnected, loopbackMesh } from './swarm.ts'
import { unchecked } from '../../base/testing/mesh-methods.ts'

const meshes = [await loopbackMesh(), await loopbackMesh()]
for (const mesh of meshes) mesh.handle(unchecked('x'), () => Promise.resolve('x'))
connectAll(meshes)
await waitUntilConnected(meshes)
await meshes[0]?.request(meshes[1]?.self.nodeId ?? '', unchecked('x'), null)
await Promise.all(meshes.map((mesh) => mesh.close()))
