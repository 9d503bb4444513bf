/** The build cache in `GET /system/df`, and `POST /build/prune`. */
import { SwarmError } from '../../base/errors.ts'
import type { Builder, CacheRecord, BuilderComponents } from './interfaces.ts'
import { Filters } from '../../http/filters.ts'
import { prunePredicate } from '../../http/prune-filters.ts'
import { json, type JsonReply } from '../../http/reply.ts'
import type { ApiRequest } from '../../http/request.ts'
import type { ApiComponents } from '../../api/components.ts'
import { pruneEvent } from '../../containers/local-events.ts'
import { totalBytes } from '../../base/numbers.ts'
import type { BuildCacheJson, CacheUsageJson } from '../../api/system/build-cache-json.ts'

/** `docker system prune` passes on its label filters, which no record matches. */
const FILTERS = ['until', 'unused-for', 'id', 'type', 'description', 'label', 'label!']

/** Returns the build cache's fields of `GET /system/df`. */
export async function buildCacheUsage(builder: Builder): Promise<BuildCacheJson> {
  const records = await builder.cacheRecords()
  return {
    BuildCache: records.length === 0 ? null : records.map(recordJson),
    BuilderSize: totalBytes(records),
  }
}

/** Images never depend on the cache, so every record is unused and `all` makes no difference. */
export async function pruneBuildCache(
  components: ApiComponents & BuilderComponents,
  request: ApiRequest,
): Promise<JsonReply<{ CachesDeleted: string[] | null; SpaceReclaimed: number }>> {
  const { query, signal } = request
  const filters = Filters.parse(query, FILTERS)
  const until = [...filters.values('until'), ...filters.values('unused-for')]
  const ageAndLabels = new Map([
    ['until', until],
    ['label', filters.values('label')],
  ])
  const isPrunable = prunePredicate(new Filters(ageAndLabels), components.clock.wallMs())
  const matches = ({ id, type, description, lastUsedMs }: CacheRecord): boolean =>
    isPrunable({ labels: {}, createdAt: new Date(lastUsedMs).toISOString() }) &&
    filters.prefix('id', id) &&
    filters.some('type', (value) => value === type) &&
    filters.some('description', (value) => description.includes(value))
  const keepBytes = await bytesToKeep(query)
  const removed = await components.builder.pruneCache({ matches, keepBytes, signal })
  components.events.emit(pruneEvent('builder', totalBytes(removed)))
  return json({
    CachesDeleted: removed.length === 0 ? null : removed.map(({ id }) => id),
    SpaceReclaimed: totalBytes(removed),
  })
}

/** `keep-storage` is the name of `reserved-space` before API 1.48. */
async function bytesToKeep(query: URLSearchParams): Promise<number> {
  const { integerParameter } = await import('./build-query.ts')
  if (integerParameter(query, 'min-free-space') > 0) {
    const message = 'builder prune: --min-free-space is not supported; use --reserved-space'
    throw new SwarmError('UNIMPLEMENTED', message)
  }
  const names = ['keep-storage', 'reserved-space', 'max-used-space']
  return Math.max(...names.map((name) => integerParameter(query, name)))
}

function recordJson(record: CacheRecord): CacheUsageJson {
  return {
    ID: record.id,
    Type: record.type,
    Description: record.description,
    InUse: false,
    Shared: false,
    Size: record.sizeBytes,
    CreatedAt: new Date(record.createdMs).toISOString(),
    LastUsedAt: new Date(record.lastUsedMs).toISOString(),
    UsageCount: record.usageCount,
  }
}
