/** The entry of the page's bundle. */
import { render } from 'preact';
import { WebUi } from './app.tsx';

document.body.replaceChildren();
render(<WebUi />, document.body);
