/**
 * The process that the interrupted-transfer test kills. It listens on a free TCP port, prints its
 * address, and stores incoming snapshots in the directory `process.argv[2]`. It prints the size of
 * each chunk received, and `stored` once a snapshot is complete.
 */
import { argv, stdout } from 'node:process'
import { systemClock } from '../base/clock.ts'
import { silentLogger } from '../base/log.ts'
import { systemRandom } from '../base/random.ts'
import type { SnapshotTransfer } from '../runtime/interfaces.ts'
import { SnapshotReceiver } from '../runtime/snapshots/snapshot-receiver.ts'
import { FileSnapshotStore } from '../storage/file-snapshot-store.ts'
import { TcpTransport } from '../transport/tcp-transport.ts'

const [, , directory = '', listen = '127.0.0.1:0'] = argv
const components = { clock: systemClock, random: systemRandom, log: silentLogger }
const print = (line: string): boolean => stdout.write(`${line}\n`)

/** Reports each chunk, and slows the transfer so that the test can kill the process partway. */
function throttled(transfer: SnapshotTransfer): SnapshotTransfer {
  const read = async function* read(offset: number): AsyncGenerator<Uint8Array> {
    for await (const chunk of transfer.read(offset)) {
      await new Promise((resolve) => systemClock.after(2, () => resolve(undefined)))
      print(`received ${chunk.length}`)
      yield chunk
    }
  }
  return { ...transfer, read }
}

const snapshotStore = new FileSnapshotStore({ directory })
await snapshotStore.open()
const receiver = new SnapshotReceiver({ clock: systemClock, snapshotStore })
const transport = await TcpTransport.listen(components, { id: 'b', listen })
transport.start({
  onMessage: () => {},
  onSnapshot: async (_from, transfer) => {
    await receiver.receive(throttled(transfer))
    print('stored')
  },
  onUnreachable: () => {},
})
print(transport.address)
