package org.rookeeper.testing;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** Just enough JSON for {@code roo}. A library could conflict with the one under test. */
final class Json {
    private final String text;
    private int at;

    private Json(String text) {
        this.text = text;
    }

    /** Parses an object without white space, or returns null if the text isn't one. */
    static Map<?, ?> parseObject(String text) {
        try {
            Object value = new Json(text).value();
            return value instanceof Map<?, ?> object ? object : null;
        } catch (IndexOutOfBoundsException | IllegalArgumentException malformed) {
            return null;
        }
    }

    /** Formats null, a number or a string. */
    static String format(Object value) {
        if (!(value instanceof String string)) {
            return String.valueOf(value);
        }
        StringBuilder out = new StringBuilder("\"");
        for (char c : string.toCharArray()) {
            boolean isPlain = c >= ' ' && c != '"' && c != '\\';
            out.append(isPlain ? String.valueOf(c) : String.format("\\u%04x", (int) c));
        }
        return out.append('"').toString();
    }

    private Object value() {
        if (skip("{")) {
            Map<Object, Object> members = new HashMap<>();
            while (!skip("}")) {
                skip(",");
                Object key = value();
                skip(":");
                members.put(key, value());
            }
            return members;
        }
        if (skip("[")) {
            List<Object> items = new ArrayList<>();
            while (!skip("]")) {
                skip(",");
                items.add(value());
            }
            return items;
        }
        return skip("\"") ? string() : literal();
    }

    private String string() {
        StringBuilder out = new StringBuilder();
        while (!skip("\"")) {
            if (skip("\\u")) {
                out.append((char) Integer.parseInt(text.substring(at, at + 4), 16));
                at += 4;
            } else if (skip("\\")) {
                out.append("\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(text.charAt(at++))));
            } else {
                out.append(text.charAt(at++));
            }
        }
        return out.toString();
    }

    private Object literal() {
        int start = at;
        while (",]}".indexOf(text.charAt(at)) < 0) {
            at++;
        }
        String word = text.substring(start, at);
        if (word.equals("true") || word.equals("false")) {
            return Boolean.valueOf(word);
        }
        return word.equals("null") ? null : Double.valueOf(word);
    }

    private boolean skip(String token) {
        boolean isNext = text.startsWith(token, at);
        at += isNext ? token.length() : 0;
        return isNext;
    }
}
