/** The entry of the page's bundle. */
import { render } from 'preact';
import { App } from './app.tsx';

document.body.replaceChildren();
render(<App />, document.body);
