import { once } from 'node:events'
import { mkdirSync, rmSync } from 'node:fs'
import { createServer, type AddressInfo } from 'node:net'
import { systemClock } from '../../base/clock.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { floatingDirectory } from '../../host/floating-addresses.ts'
import { Store } from '../../store/store.ts'
import { nodeDraft, writeTo } from '../../store/testing/fixtures.ts'
import { HostPartnerProbes } from './partner-probes.ts'

testRequiring('root')(
  'an answer on a floating address does not count for the partner',
  async (t) => {
    const address = '127.254.61.50'
    await using survivor = createServer((socket) => socket.destroy()).listen(0, address)
    await once(survivor, 'listening')
    const { port } = survivor.address() as AddressInfo
    const store = new Store()
    const object = { ...nodeDraft('n2'), addresses: [`/ip4/127.254.61.2/tcp/${port}`] }
    writeTo(store, { type: 'create', table: 'nodes', object })
    const machine = () =>
      new HostPartnerProbes({
        clock: systemClock,
        nodeId: 'n1',
        store,
        mesh: {
          peer: (nodeId) => ({
            nodeId,
            address,
            reachable: true,
            link: 'up',
            sinceMs: 0,
            rttMs: 1,
          }),
        },
        hasStopped: () => false,
        isOffline: () => false,
      }).machineOf('n2', new AbortController().signal)
    t.is(await machine(), 'up')

    const directory = floatingDirectory(import.meta.dirname, address)
    mkdirSync(directory, { recursive: true })
    t.teardown(() => rmSync(directory, { recursive: true }))
    t.is(await machine(), 'refusing')
  },
)
