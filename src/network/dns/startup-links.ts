/** Keeps a daemon that has just started from dropping other nodes' tasks from its DNS answers. */
import type { Clock } from '../../base/clock.ts'
import type { PeerLinks } from '../network.ts'

/** The time that the mesh gets to reconnect. */
const STARTUP_MS = 5_000

type Links = Pick<PeerLinks, 'linkTo' | 'onChange'>

export function withStartupGrace(clock: Clock, links: Links): Links {
  let isStarting = true
  return {
    linkTo: (nodeId) => (isStarting ? 'direct' : links.linkTo(nodeId)),
    onChange(listener) {
      const unsubscribe = links.onChange(listener)
      const timer = clock.after(STARTUP_MS, () => {
        isStarting = false
        listener()
      })
      return () => {
        timer.cancel()
        unsubscribe()
      }
    },
  }
}
