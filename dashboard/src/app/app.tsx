export function App() {
  return <h1>Essaim</h1>
}
