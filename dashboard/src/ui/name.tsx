/** Shorter names stay on one line. */
const LONG_NAME = 20

/** Shows the name of an object in a table. A long one wraps, instead of pushing the other columns out of view. */
export function Name({ name, url }: { readonly name: string; readonly url?: string }) {
  const classes = name.length > LONG_NAME ? 'long-name' : undefined
  if (url === undefined) return <span class={classes}>{name}</span>
  return (
    <a class={classes} href={url}>
      {name}
    </a>
  )
}
