/** Generates Docker-style names for services that are created without one. */
import { createHash } from 'node:crypto'
import { at } from '../../base/assert.ts'
import type { StoreView } from '../../store/view.ts'

const ADJECTIVES =
  'agile brave calm daring eager early gentle hardy keen lively lone nimble patient quick ' +
  'quiet ready sleek steady swift sturdy tame wary wild wise'
const BIRDS =
  'brant crane curlew dunlin eider gadwall godwit goose greylag grouse heron ibis knot lapwing ' +
  'merlin plover rook sandpiper skua snipe stork swan teal tern wigeon'

/** Number of numeric suffixes to try before falling back to the request ID. */
const ATTEMPTS_MAX = 100

/** Returns an unused name such as `steady_teal`. The same request gets the same name. */
export function generateServiceName(store: StoreView, requestId: string): string {
  const [adjective = 0, bird = 0] = createHash('sha256').update(requestId).digest()
  const adjectives = ADJECTIVES.split(' ')
  const birds = BIRDS.split(' ')
  const name = `${at(adjectives, adjective % adjectives.length)}_${at(birds, bird % birds.length)}`
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    const candidate = attempt === 0 ? name : `${name}${attempt}`
    if (store.find('services', 'name', candidate).length === 0) return candidate
  }
  return `service_${requestId}`
}
