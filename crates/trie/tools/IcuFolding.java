import java.io.*;
import org.apache.lucene.analysis.KeywordTokenizer;
import org.apache.lucene.analysis.TokenStream;
import org.apache.lucene.analysis.icu.ICUFoldingFilter;
import org.apache.lucene.analysis.tokenattributes.CharTermAttribute;

/**
 * Prints the lines of Peers.java for ICUFoldingFilter. It runs on Lucene 3, because Debian has no version of ICU4J
 * that reads the data of this filter in Lucene 8.
 */
public class IcuFolding {
    public static void main(String[] arguments) throws IOException {
        KeywordTokenizer tokenizer = new KeywordTokenizer(new StringReader(""));
        TokenStream stream = new ICUFoldingFilter(tokenizer);

        try (Writer out = new BufferedWriter(new OutputStreamWriter(System.out, "UTF-8"))) {
            for (int code = 0x20; code <= Character.MAX_CODE_POINT; code++) {
                String text = Character.toString(code);
                tokenizer.reset(new StringReader(text));
                stream.incrementToken();

                String folded = stream.getAttribute(CharTermAttribute.class).toString();
                if (!folded.equals(text)) {
                    out.write("ICUFoldingFilter\t" + code + "\t" + folded + "\n");
                }
            }
        }
    }
}
