/** A PATH without `node_modules/.bin`, which npm puts first and which has an unrelated `nft`. */
export const SYSTEM_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'
