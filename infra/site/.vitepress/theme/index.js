export { default } from 'vitepress/theme-without-fonts';

// It must come after the styles of the theme.
import './style.css';
