import com.github.luben.zstd.Zstd;
import io.airlift.compress.zstd.ZstdDecompressor;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;

/** Decodes zstd frames with the libraries of Spark and Trino. */
final class Frames {
  /** Fails unless libzstd and aircompressor both decode the file framePath to the file contentPath. */
  static String check(String framePath, String contentPath) throws IOException {
    byte[] frame = Files.readAllBytes(Path.of(framePath));
    byte[] content = Files.readAllBytes(Path.of(contentPath));
    if (!Arrays.equals(content, Zstd.decompress(frame, content.length))) {
      throw new IOException("libzstd decodes other bytes");
    }

    byte[] decoded = new byte[content.length];
    int size = new ZstdDecompressor().decompress(frame, 0, frame.length, decoded, 0, decoded.length);
    if (size != content.length || !Arrays.equals(content, decoded)) {
      throw new IOException("aircompressor decodes other bytes");
    }
    return "";
  }
}
