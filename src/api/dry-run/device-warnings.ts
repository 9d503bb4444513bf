/** A dry run cannot know which nodes have a device that no service has asked for yet. */
import { devicePaths, devicesText } from '../../store/tables/node-devices.ts'
import type { StoreView } from '../../store/view.ts'

export function deviceWarnings(stores: Record<'present' | 'predicted', StoreView>): string[] {
  const unknown = [...requestedPaths(stores.predicted).difference(requestedPaths(stores.present))]
  if (unknown.length === 0) return []
  return [
    'Nodes look for a device only once a service asks for it, so this prediction assumes that no ' +
      `node has the ${devicesText(unknown)}.`,
  ]
}

function requestedPaths(store: StoreView): Set<string> {
  return new Set(store.list('services').flatMap(({ spec }) => devicePaths(spec.TaskTemplate)))
}
