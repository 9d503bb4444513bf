/** esbuild collects the style sheets that modules import. */
declare module '*.css'
