/** The build cache's part of `GET /system/df`. */

export interface BuildCacheJson {
  readonly BuilderSize: number
  readonly BuildCache: readonly CacheUsageJson[] | null
}

export interface CacheUsageJson {
  readonly Description: string
  readonly ID: string
  readonly Type: string
  readonly Size: number
  readonly InUse: boolean
  readonly Shared: boolean
  readonly CreatedAt: string
  readonly LastUsedAt: string
  readonly UsageCount: number
}
