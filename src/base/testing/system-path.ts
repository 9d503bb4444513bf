/**
 * A PATH without `node_modules/.bin`. npm puts that directory first, and it contains an unrelated
 * program named `nft`.
 */
export const SYSTEM_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'
